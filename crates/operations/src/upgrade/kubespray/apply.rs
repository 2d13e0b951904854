//! Runs kubespray for one host, and leaves the cluster whole afterwards: the operator may pause
//! there for days.

use super::{KubesprayUpgrade, STEP_FILE, unfinished};
use crate::upgrade::COMMAND;
use crate::upgrade_etcd::running_version;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::etcd::{host_members, status};
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep};
use kopsrun_steps::kubespray::{KubesprayCheckout, NodeUpgrade};
use kopsrun_steps::rolling::{
    ChangeResult, NodeChange, RollingContext, RollingOptions, RollingTarget, steps,
};
use kopsrun_steps::{daemon_sets, kube_proxy};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

impl KubesprayUpgrade {
    /// Returns those of the upgraded hosts that `is_selected` accepts, by their checkout.
    fn group_hosts(
        &self,
        is_selected: impl Fn(&str) -> bool,
    ) -> BTreeMap<&KubesprayCheckout, BTreeSet<&str>> {
        let nodes = self.nodes.iter().map(|(host, node)| (host, &node.checkout));
        let members = self
            .members
            .hosts
            .iter()
            .map(|(host, checkout)| (host, checkout));
        let mut groups: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (host, checkout) in nodes.chain(members).filter(|(host, _)| is_selected(host)) {
            groups.entry(checkout).or_default().insert(host.as_str());
        }
        groups
    }

    pub(in crate::upgrade) async fn gather_facts(
        &self,
        cx: &RunContext,
    ) -> Result<(), OperationError> {
        for (checkout, hosts) in self.group_hosts(|_| true) {
            let hosts: Vec<_> = hosts.into_iter().collect();
            checkout.gather_facts(cx, self.version, &hosts).await?;
        }
        Ok(())
    }

    /// Stages those of `hosts` that kubespray upgrades.
    pub(in crate::upgrade) async fn stage(
        &self,
        cx: &RunContext,
        hosts: &[String],
    ) -> Result<(), OperationError> {
        for (checkout, hosts) in self.group_hosts(|host| hosts.iter().any(|own| own == host)) {
            let hosts: Vec<_> = hosts.into_iter().collect();
            checkout.stage(cx, self.version, &hosts.join(",")).await?;
        }
        Ok(())
    }

    /// Upgrades a drained node.
    pub(in crate::upgrade) async fn upgrade_node(
        &self,
        rollout: &RollingContext,
        target: &RollingTarget,
    ) -> Result<(), OperationError> {
        let cx = &rollout.cx;
        let host = &target.host;
        let node = &self.nodes[host];
        unfinished::mark(cx.kube().await?, &target.name).await?;
        if target.is_control_plane {
            let text = |value: &Option<String>| json!(value.as_deref().unwrap_or_default());
            let variables = vars([
                ("kubespray_version", json!(self.version.to_string())),
                ("kubespray_release_dir", text(&node.release_dir)),
                ("kubespray_cert_dir", text(&node.cert_dir)),
                ("kubespray_first", text(&self.first)),
            ]);
            cx.step_file(STEP_FILE)
                .run(host, "prepare", variables)
                .await?;
        }

        // An earlier run may have left the wrong server. kubeadm would drop the note of that, and
        // the play for workers would delete all kube-proxy pods at once.
        self.restore_proxy_server(cx).await?;
        let hooks = rollout.options.find_hooks(&cx.site, host)?;
        let upgrade = NodeUpgrade {
            host,
            is_control_plane: target.is_control_plane,
            first: self.first.as_deref(),
            // The files are in /tmp, and the hook may reboot.
            repeats_downloads: node.upgrades_system || hooks.before.is_some(),
        };
        let upgraded = node.checkout.upgrade_node(cx, self.version, upgrade).await;
        let restored = self.restore_proxy_server(cx).await;
        upgraded.and(restored)?;
        restart_replaced(cx, host, &["containerd", "crio", "kubelet"]).await?;

        let kube = cx.kube().await?;
        if target.is_control_plane {
            let limit = rollout.options.ready_timeout.0;
            daemon_sets::wait_for_rollouts(kube, limit, cx.wait().uninterruptible()).await?;
        }
        daemon_sets::renew_pods(kube, &target.name).await?;
        unfinished::unmark(kube, &target.name).await
    }

    /// Returns true if kubespray upgrades this node, and an earlier run of it has not ended well.
    pub(in crate::upgrade) async fn must_repeat(
        &self,
        cx: &RunContext,
        target: &RollingTarget,
    ) -> Result<bool, OperationError> {
        if !self.nodes.contains_key(&target.host) {
            return Ok(false);
        }
        let node = cx.kube().await?.node(&target.name).await?;
        Ok(node.as_ref().is_some_and(unfinished::is_unfinished))
    }

    /// Undoes that kubeadm points the kube-proxy pods of all nodes at one control-plane node.
    async fn restore_proxy_server(&self, cx: &RunContext) -> Result<(), OperationError> {
        let Some(server) = &self.proxy_server else {
            return Ok(());
        };
        kube_proxy::restore_server(cx.kube().await?, server, cx.wait().uninterruptible()).await
    }

    /// Returns one step for each etcd member. As in `etcd upgrade`, no node is drained, no hook
    /// runs, and there is no soak time.
    pub(in crate::upgrade) fn plan_member_steps(
        self: &Arc<Self>,
        cx: &RunContext,
        options: &RollingOptions,
    ) -> Vec<SharedStep> {
        let rollout = Arc::new(RollingContext {
            command: COMMAND,
            step_suffix: "-etcd".to_owned(),
            cx: cx.clone(),
            options: RollingOptions {
                soak: Duration::ZERO,
                ..options.clone()
            },
            change: Arc::new(KubesprayMemberChange(Arc::clone(self))),
            progress: Arc::default(),
        });

        let version = self.members.version;
        let steps = self.members.list_hosts().into_iter().map(|host| {
            let target = RollingTarget {
                name: host.to_owned(),
                host: host.to_owned(),
                is_node: false,
                is_control_plane: false,
                ready: Default::default(),
            };
            let title = format!("Upgrade etcd on {host} to {version}");
            let what = format!("kubespray installs etcd {version} and restarts the member");
            steps::wave::step(&rollout, vec![target], title, &what)
        });
        steps.collect()
    }
}

async fn restart_replaced(
    cx: &RunContext,
    host: &str,
    services: &[&str],
) -> Result<(), OperationError> {
    let variables = vars([("kubespray_services", json!(services))]);
    cx.step_file(STEP_FILE)
        .run(host, "restart", variables)
        .await
}

/// The upgrade of an etcd member that is a service.
struct KubesprayMemberChange(Arc<KubesprayUpgrade>);

impl NodeChange for KubesprayMemberChange {
    fn runs_hooks(&self) -> bool {
        false
    }

    fn is_applied<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, bool> {
        Box::pin(async {
            let site = &rollout.cx.site;
            let view = status::read_view_anew(site).await?;
            let member = host_members::find_member(site, &view, &target.host);
            Ok(member.and_then(running_version) == Some(self.0.members.version))
        })
    }

    fn apply<'a>(
        &'a self,
        rollout: &'a RollingContext,
        target: &'a RollingTarget,
    ) -> ChangeResult<'a, ()> {
        Box::pin(async {
            let cx = &rollout.cx;
            for checkout in self.0.group_hosts(|host| host == target.host).into_keys() {
                checkout
                    .upgrade_member(cx, self.0.version, &target.host)
                    .await?;
            }
            restart_replaced(cx, &target.host, &["etcd", "etcd-events"]).await
        })
    }

    fn list_restarts(&self, _host: &str) -> Option<Vec<ComponentKind>> {
        Some(vec![ComponentKind::Etcd])
    }
}
