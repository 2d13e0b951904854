//! The step that makes empty machines the control-plane nodes that they replace.

use crate::restore_etcd::lost_nodes::{INSTALL_MARK, LostNode, RUNTIME_UNIT};
use futures::future::join_all;
use kopsrun_backup::{BackupSet, RestoreOptions};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, KUBELET_UNIT, ROOT_KUBECONFIG, UNIT_DIRECTORY,
};
use kopsrun_facts::template::node_system::{NodeProgram, is_plain_word};
use kopsrun_facts::{package_manager, proxy};
use kopsrun_journal::{EventSink, NullSink};
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext};
use kopsrun_steps::join;
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

const PRIVATE: [&str; 3] = ["0600", "root", "root"];
const RENEWAL_TIMER: &str = "k8s-certs-renew.timer";

/// The input of the step.
pub(crate) struct ReinstallContext {
    pub(crate) cx: RunContext,
    pub(crate) set: BackupSet,
    pub(crate) lost_nodes: Vec<LostNode>,
    /// The hosts of `lost_nodes`, and those that an earlier run has installed and left marked.
    pub(crate) marked_hosts: Vec<String>,
}

pub(crate) fn step() -> StepDefinition<ReinstallContext> {
    StepDefinition::once("reinstall", run)
        .title("Install Kubernetes on the empty machines")
        .sentence("copy programs with the set's checksums from workers, restore each node's files, and start containerd and the kubelet")
}

async fn run(install: &ReinstallContext) -> Result<String, OperationError> {
    // All marks come first: once one machine has an API server, only a mark shows a lost node.
    let name = install.set.manifest.set.as_bytes();
    for node in &install.lost_nodes {
        let remote = install.cx.site.host(&node.archive.node).await?;
        remote.write(INSTALL_MARK, name, PRIVATE).await?;
    }

    // A failure on one machine must not kill the package manager on another.
    let nodes = install.lost_nodes.iter();
    let installations: Vec<_> = nodes.map(|node| install_node(install, node)).collect();
    for installed in join_all(installations).await {
        installed?;
    }
    Ok(count_of(install.lost_nodes.len(), "node"))
}

async fn install_node(install: &ReinstallContext, node: &LostNode) -> Result<(), OperationError> {
    let cx = &install.cx;
    let remote = cx.site.host(&node.archive.node).await?;
    package_manager::wait_until_free(&remote, cx.wait()).await?;
    run_tag(install, node, "prepare", describe_system(node)).await?;

    let tools = vec![("node_tools", json!(node.tools))];
    if let Err(why) = run_tag(install, node, "tools", tools).await {
        let text = format!(
            "{} may lack packages that pods need: {}",
            remote.name, why.message
        );
        cx.warn(None, text);
    }

    for (workers, programs) in &node.programs {
        copy_programs(install, workers, &remote, programs).await?;
    }
    restore_files(install, node, &remote).await?;

    // The kubelet comes last: no later run installs a machine on which it runs.
    for unit in [RUNTIME_UNIT, RENEWAL_TIMER, KUBELET_UNIT] {
        let path = format!("{UNIT_DIRECTORY}/{unit}");
        if node.archive.file(&path).is_some() {
            let variables = vec![("node_runtime_unit", json!(unit))];
            run_tag(install, node, "runtime", variables).await?;
        }
    }
    Ok(())
}

/// Ends the installation of `hosts`. Call it when their API servers are ready, so that `recover`
/// finds the installation until then.
pub(crate) async fn remove_marks(cx: &RunContext, hosts: &[String]) -> Result<(), OperationError> {
    for host in hosts {
        cx.site.host(host).await?.remove(INSTALL_MARK).await?;
    }
    Ok(())
}

/// Copies the programs from the first of `workers` that delivers them. A worker may report the
/// right checksums, and still send something else.
async fn copy_programs(
    install: &ReinstallContext,
    workers: &[String],
    remote: &RemoteHost,
    programs: &[NodeProgram],
) -> Result<(), OperationError> {
    let cx = &install.cx;
    let host = &remote.name;
    let programs: Vec<_> = programs.iter().collect();
    for worker in workers {
        let copy = async {
            let source = cx.site.host(worker).await?;
            join::send_programs(cx, &source, remote, &programs).await
        };
        let Err(why) = copy.await else {
            return Ok(());
        };
        let text = format!(
            "{host} didn't get the programs of {worker}: {}",
            why.message
        );
        cx.warn(None, text);
    }

    let paths: Vec<_> = programs.iter().map(|program| &*program.path).collect();
    let why = format!(
        "{host} could get these programs from no worker: {}",
        paths.join(", ")
    );
    let advice = format!("copy these files to {host} yourself, then run this command again");
    Err(OperationError::new(why).hint(advice))
}

async fn run_tag(
    install: &ReinstallContext,
    node: &LostNode,
    tag: &str,
    mut variables: Vec<(&'static str, Json)>,
) -> Result<(), OperationError> {
    let host = node.archive.node.as_str();
    variables.push(proxy::step_variable(&install.cx.site, [host])?);
    let file = install.cx.step_file(join::STEP_FILE);
    file.run(host, tag, vars(variables)).await
}

/// Returns the variables of the tag `prepare`. The archive identifies the owners of files by name.
fn describe_system(node: &LostNode) -> Vec<(&'static str, Json)> {
    let is_named =
        |name: &&String| *name != "root" && is_plain_word(name) && name.parse::<u32>().is_err();
    let files = node.archive.files.iter();
    let users = files.clone().map(|file| &file.owner);
    let users: BTreeSet<_> = users.filter(is_named).collect();
    let groups: BTreeSet<_> = files.map(|file| &file.group).filter(is_named).collect();

    let system = &node.system;
    let links = system.links.iter();
    let links: Vec<_> = links
        .map(|(path, to)| json!({ "path": path, "to": to }))
        .collect();
    let modules: Vec<_> = system.modules.keys().collect();
    let home = json!({ "path": "/root/.kube", "mode": "0700", "owner": "root", "group": "root" });
    vec![
        ("node_sysctls", json!(system.wanted_sysctls())),
        ("node_modules", json!(modules)),
        ("node_links", json!(links)),
        ("node_directories", json!([home])),
        ("node_host_entries", json!(node.host_entries)),
        ("node_users", json!(users)),
        ("node_groups", json!(groups)),
    ]
}

async fn restore_files(
    install: &ReinstallContext,
    node: &LostNode,
    remote: &RemoteHost,
) -> Result<(), OperationError> {
    let options = RestoreOptions {
        check: false,
        only: node.paths.clone(),
        // They return only to the successor of the node that has named them.
        api_server_files: true,
        // The plan has already checked the origin of the set, and compared more than the CA.
        force_ca: true,
        keys: install.cx.site.backup_keys.clone(),
    };
    kopsrun_backup::restore(&install.set, remote, &BTreeMap::new(), &options, &NullSink)
        .await
        .map_err(|halfway| OperationError::from(halfway.error))?;

    let admin = remote.read(ADMIN_KUBECONFIG).await;
    let admin = admin.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
    if let Some(text) = admin {
        remote
            .write(ROOT_KUBECONFIG, text.expose(), PRIVATE)
            .await?;
    }
    Ok(())
}
