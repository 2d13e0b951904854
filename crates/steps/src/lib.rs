//! Steps that several operations share, with the code that reads the facts that they need.

#![warn(clippy::too_many_lines)]

pub mod bundle_supply;
pub mod change_settings;
pub(crate) mod closed_ports;
pub mod create;
pub mod credentials;
pub mod daemon_sets;
pub mod data_gate;
pub mod drain;
pub mod fence;
pub mod host_key;
pub(crate) mod inspect_new_machine;
pub mod join;
pub mod kube_proxy;
pub mod kubespray;
pub mod labels_taints;
pub(crate) mod leave;
pub mod machine_rules;
pub mod maintenance_cordon;
pub mod members;
pub mod membership;
pub mod order;
pub mod outcome;
pub mod probe_pod;
pub mod provisioner;
pub mod publish_trust;
pub mod readiness;
pub mod reconfigure;
pub mod remove;
pub mod remove_data;
pub mod remove_keys;
pub mod restored_pods;
pub mod restored_tokens;
pub mod rolling;
pub mod route;
pub(crate) mod serving_certificate;
pub mod set_changes;
pub mod settings_drift;
pub mod supervise;
pub mod taints;
pub mod trial;
pub mod update_apiservers;
pub mod waiting_taint;

use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::status::{after_election, open};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::report::OperationStop;
use std::sync::Arc;

/// Takes the cluster lock like [`lock_cluster`]. Connects to etcd even if only a plan is shown,
/// because etcd may hold the intent of an earlier run.
pub async fn lock_cluster_for_intents(cx: &RunContext) -> Result<(), OperationStop> {
    if cx.mode.plan_only
        && let Ok((etcd, _)) = open(&cx.site).await
    {
        cx.lock_etcd(&Arc::new(etcd)).await?;
    }
    lock_cluster(cx).await
}

/// Takes the cluster lock, if etcd can be reached through the inventory's hosts. Otherwise the run
/// continues with a warning.
pub async fn lock_cluster(cx: &RunContext) -> Result<(), OperationStop> {
    if cx.mode.plan_only {
        return Ok(());
    }
    match open(&cx.site).await {
        Ok((etcd, _)) => drop(cx.lock_etcd(&Arc::new(etcd)).await?),
        Err(why) => cx.warn(None, format!("the cluster lock can't be taken, so don't run kopsrun from another controller until this run ends: {}", why.message)),
    }
    Ok(())
}

/// Takes the cluster lock if etcd has a quorum. Otherwise the caller's plan must refuse, or mend
/// what keeps etcd down.
pub async fn lock_if_serving(cx: &RunContext) -> Result<(), OperationStop> {
    if let Ok(etcd) = cx.etcd().await
        && let Ok(view) = after_election(etcd).await
        && !view.stale
        && view.voters().has_quorum()
    {
        cx.lock_etcd(etcd).await?;
    }
    Ok(())
}
