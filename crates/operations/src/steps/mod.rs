//! Steps that several operations share, with the code that reads the facts that they need.

pub(crate) mod bundle_supply;
pub(crate) mod change_settings;
pub(crate) mod closed_ports;
pub mod create;
pub(crate) mod credentials;
pub mod drain;
pub(crate) mod fence;
pub mod host_key;
pub(crate) mod inspect_new_machine;
pub mod join;
pub(crate) mod kubespray;
pub(crate) mod labels_taints;
pub(crate) mod leave;
pub(crate) mod machine_rules;
pub mod maintenance_cordon;
pub mod members;
pub(crate) mod membership;
pub(crate) mod order;
pub(crate) mod outcome;
pub(crate) mod probe_pod;
pub(crate) mod provisioner;
pub(crate) mod publish_trust;
pub mod readiness;
pub(crate) mod reconfigure;
pub mod remove;
pub(crate) mod remove_keys;
pub mod rolling;
pub mod route;
pub(crate) mod serving_certificate;
pub(crate) mod settings_drift;
pub mod supervise;
pub mod taints;
pub(crate) mod trial;
pub(crate) mod update_apiservers;

use crate::engine::RunContext;
use crate::engine::report::OperationStop;
use crate::facts::etcd::status::open;
use kopsrun_journal::EventSink;
use std::sync::Arc;

/// Takes the cluster lock like [`lock_cluster`]. Connects to etcd even if only a plan is shown,
/// because etcd may hold the intent of an earlier run.
pub(crate) async fn lock_cluster_for_intents(cx: &RunContext) -> Result<(), OperationStop> {
    if cx.mode.plan_only
        && let Ok((etcd, _)) = open(&cx.site).await
    {
        cx.lock_etcd(&Arc::new(etcd)).await?;
    }
    lock_cluster(cx).await
}

/// Takes the cluster lock, if etcd can be reached through the inventory's hosts. Otherwise the run
/// continues with a warning.
pub(crate) async fn lock_cluster(cx: &RunContext) -> Result<(), OperationStop> {
    if cx.mode.plan_only {
        return Ok(());
    }
    match open(&cx.site).await {
        Ok((etcd, _)) => drop(cx.lock_etcd(&Arc::new(etcd)).await?),
        Err(why) => cx.warn(None, format!("the cluster lock can't be taken, so don't run kopsrun from another controller until this run ends: {}", why.message)),
    }
    Ok(())
}
