//! The runs of kubespray's playbooks, each with the tags and variables that confine it to one job.

use super::api_restart::follow_kubelet_restarts;
use super::{FACTS, KubesprayCheckout, KubesprayPlaybook, UPGRADE};
use kopsrun_cluster::ReleaseVersion;
use kopsrun_runner::HandlerFollowUp;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::tagged_playbook::{self, play_installer, vars};
use kopsrun_step_engine::{OperationError, RunContext};
use serde_json::{Value as Json, json};
use std::sync::Arc;

/// One run of a playbook.
#[derive(Default)]
struct KubesprayRun<'a> {
    playbook: KubesprayPlaybook,
    /// A list such as `node1,node2`.
    hosts: &'a str,
    tags: &'a [&'a str],
    skip_tags: &'a [&'a str],
    variables: Vec<(&'a str, Json)>,
    after_handler: Option<HandlerFollowUp>,
}

/// The upgrade of one drained node.
pub struct NodeUpgrade<'a> {
    pub host: &'a str,
    pub is_control_plane: bool,
    /// The host that runs `kubeadm upgrade apply`, or `None` to leave that choice to kubespray.
    pub first: Option<&'a str>,
    /// True if the staged files may be gone, so that kubespray must look for them again.
    pub repeats_downloads: bool,
}

/// Keeps kubespray away from etcd's certificates. It would issue them again with a script that only
/// the original first etcd host has, and overwrite each member's files with that host's copies.
fn keep_certificates() -> (&'static str, Json) {
    ("cert_management", json!("none"))
}

/// Keeps kubespray away from etcd's members, as its own `scale.yml` does.
fn keep_members() -> [(&'static str, Json); 2] {
    ["etcd_cluster_setup", "etcd_events_cluster_setup"].map(|name| (name, json!(false)))
}

impl KubesprayCheckout {
    async fn play(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        run: KubesprayRun<'_>,
    ) -> Result<(), OperationError> {
        let to_list = |tags: &[&str]| tags.iter().map(ToString::to_string).collect();
        let mut request = self.prepare_request(&cx.site, run.playbook, version)?;
        request.limit = Some(run.hosts.to_owned());
        request.tags = to_list(run.tags);
        request.skip_tags = to_list(run.skip_tags);
        request.extra_vars.extend(vars(run.variables));
        request.after_handler = run.after_handler;
        play_installer(cx, &request, run.hosts, "kubespray").await
    }

    /// Installs the system packages, runs kubespray's checks, and downloads all files and images.
    /// Restarts nothing.
    pub async fn stage(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        hosts: &str,
    ) -> Result<(), OperationError> {
        let packages = KubesprayRun {
            playbook: FACTS,
            hosts,
            ..KubesprayRun::default()
        };
        self.play(cx, version, packages).await?;

        // The skipped tasks change resolv.conf and sysctls, which can restart the control plane.
        let downloads = KubesprayRun {
            playbook: UPGRADE,
            hosts,
            tags: &["preinstall", "download"],
            skip_tags: &["bootstrap_os", "bootstrap-os"],
            ..KubesprayRun::default()
        };
        self.play(cx, version, downloads).await.map_err(|why| {
            let advice = "to see the reason, with any password in a URL, set `unsafe_show_logs: true` in the inventory";
            let is_hidden = why.message.contains(tagged_playbook::HIDDEN_REASON);
            why.hints(is_hidden.then_some(advice))
        })
    }

    /// Upgrades the etcd member of a staged host.
    pub async fn upgrade_member(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        host: &str,
    ) -> Result<(), OperationError> {
        let run = KubesprayRun {
            playbook: UPGRADE,
            hosts: host,
            tags: &["etcd"],
            variables: vec![keep_certificates()],
            ..KubesprayRun::default()
        };
        self.play(cx, version, run).await
    }

    /// Upgrades a staged node, apart from an etcd member that is a service.
    pub async fn upgrade_node(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        node: NodeUpgrade<'_>,
    ) -> Result<(), OperationError> {
        let mut variables = vec![
            keep_certificates(),
            // kopsrun has drained the node, and uncordons it only after its checks.
            ("drain_nodes", json!(false)),
            ("upgrade_node_always_cordon", json!(false)),
        ];
        variables.extend(keep_members());
        variables.extend(
            node.first
                .map(|host| ("first_kube_control_plane", json!(host))),
        );
        if !node.repeats_downloads {
            variables.push(("skip_downloads", json!(true)));
        }

        let run = KubesprayRun {
            playbook: UPGRADE,
            hosts: node.host,
            variables,
            after_handler: node
                .is_control_plane
                .then(|| follow_kubelet_restarts(cx, node.host)),
            ..KubesprayRun::default()
        };
        self.play(cx, version, run).await
    }

    /// Makes a node of an empty machine. If it has an etcd member, that runs already.
    pub(crate) async fn join_node(
        &self,
        cx: &RunContext,
        version: ReleaseVersion,
        playbook: KubesprayPlaybook,
        host: &str,
    ) -> Result<(), OperationError> {
        let cx = &cx.with_site(with_host_last(&cx.site, host)?);
        self.gather_facts(cx, version, &[host]).await?;

        // kubespray would otherwise issue all etcd certificates again, with a script that only a
        // run without --limit installs.
        let mut variables = vec![("force_etcd_cert_refresh", json!(false))];
        variables.extend(keep_members());
        let run = KubesprayRun {
            playbook,
            hosts: host,
            variables,
            ..KubesprayRun::default()
        };
        self.play(cx, version, run).await
    }
}

/// Returns the site with `host` at the end of the control-plane and etcd groups. kubespray expects
/// the cluster's keys on the first host of a group. On an empty machine it would create new CAs and
/// destroy the cluster. Its docs/operations/nodes.md tells operators to make this change manually.
fn with_host_last(site: &ClusterSite, host: &str) -> Result<ClusterSite, OperationError> {
    let mut inventory = (*site.request.inventory).clone();
    // Without this variable, kubespray names a member after its position in the group.
    for (place, member) in (1..).zip(inventory.group_hosts("etcd").unwrap_or_default()) {
        if site.addresses(&member).etcd_member_name.is_none() {
            let name = tagged_playbook::vars([("etcd_member_name", format!("etcd{place}").into())]);
            inventory
                .add_host(&member, name)
                .map_err(|why| OperationError::new(why.to_string()))?;
        }
    }

    for group in kopsrun_step_engine::groups::CONTROL_PLANE
        .into_iter()
        .chain(["etcd"])
    {
        inventory.move_to_end(group, host);
    }
    let mut site = site.clone();
    site.request.inventory = Arc::new(inventory);
    Ok(site)
}
