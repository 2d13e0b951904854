//! Reads the hosts of a running cluster, through one control-plane node or through a kubeconfig.

use super::kubeconfig::ChosenContext;
use super::logins::{self, HostLogins};
use super::route::{self, FirstHost};
use super::{InitArgs, ask};
use crate::cli::connection_pool;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cluster::kube::{KubeClient, Node};
use crate::connection::SharedRoute;
use crate::facts::node;
use crate::language::inventory::Inventory;
use crate::language::inventory::import::{ImportedInventory, ImportedMachine};
use crate::language::value::Value;
use crate::reports::discover;
use crate::reports::discover_expired::discover_expired;
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::groups;
use crate::step_engine::hint::{OperatorHint, suggest_command};
use std::sync::Arc;

fn advise_ssh() -> OperatorHint {
    suggest_command(
        "or read the cluster over SSH, also if its certificates have expired",
        "kopsrun init --host ADDRESS -u USER",
    )
}

pub(super) fn read_through_host(
    args: &InitArgs,
    host: &str,
    context: &CommandContext,
) -> Result<ImportedInventory, CliFailure> {
    // With a user in the inventory, sudo is automatic.
    let pool = connection_pool::pool(&args.operation.connection, context)?;
    let own = SharedRoute::resolve(host, host, pool.settings()).map_err(OperationError::from)?;
    let machine = ImportedMachine {
        plane: true,
        ..ImportedMachine::new(host, host, None)
    };
    let machine = machine.with_variable("ansible_user", Some(own.user));

    let site = temporary_site(args, &[machine], context)?;
    super::until_interrupt(context, async {
        let first = FirstHost::read(&site, host).await.map_err(failure)?;
        let read = async {
            let kube = node::open(&site).await.map_err(failure)?;
            read_hosts(args, &site, &kube, Some(&first), context).await
        };
        let why = match read.await {
            Ok(draft) => return Ok(draft),
            Err(why) => why,
        };
        match discover_expired(&site, host).await {
            Ok(Some(draft)) => add_logins(draft, args, Some(&first), context),
            Ok(None) | Err(_) => Err(why),
        }
    })
}

/// Reads the hosts through a kubeconfig context. etcd is read over SSH, so this also connects to
/// all nodes at once: one question then covers all host keys.
pub(super) fn read_through_kubeconfig(
    args: &InitArgs,
    chosen: ChosenContext,
    logins: &mut HostLogins,
    context: &CommandContext,
) -> Result<ImportedInventory, CliFailure> {
    let ChosenContext { config, label } = chosen;
    ask::show(&format!("Reading the cluster of {label}\n"));
    super::until_interrupt(context, async {
        let unreadable = |why| {
            CliFailure::new(ExitKind::Failed, format!("{label}: {why}"))
                .hint("check the kubeconfig: kubectl get nodes")
                .hint(advise_ssh())
        };
        let kube = KubeClient::from_kubeconfig(config).await;
        let kube = kube.map_err(unreadable)?;
        let nodes = kube.nodes().await.map_err(unreadable)?;

        let mut site = temporary_site(args, &discover::machines(&nodes, &[]), context)?;
        site.kubeconfig = None;
        logins.try_new_hosts(&site).await;
        require_control_plane(&site, logins)?;
        require_same_cluster(&site, &nodes, &label).await?;
        read_hosts(args, &site, &kube, None, context).await
    })
}

/// Fails if no control-plane node is reachable over SSH: the inventory would lack the etcd members,
/// and its file would block a second attempt. A managed cluster has no such nodes, and passes.
fn require_control_plane(site: &ClusterSite, logins: &HostLogins) -> Result<(), CliFailure> {
    let control_plane_hosts = groups::control_plane_hosts(site);
    let errors: Option<Vec<_>> = control_plane_hosts
        .iter()
        .map(|host| logins.error(host))
        .collect();
    let Some(first) = errors.as_ref().and_then(|errors| errors.first()) else {
        return Ok(());
    };
    let message = "no control-plane node is reachable over SSH; nothing was written";
    let hints = logins::explain(first).into_iter();
    Err(hints
        .fold(CliFailure::new(ExitKind::Failed, message), CliFailure::hint)
        .hint(advise_ssh()))
}

/// Refuses if SSH and the kubeconfig lead to different clusters. Private addresses are not unique,
/// so from the controller the nodes' addresses may belong to another cluster.
async fn require_same_cluster(
    site: &ClusterSite,
    nodes: &[Node],
    label: &str,
) -> Result<(), CliFailure> {
    let Ok(over_ssh) = node::open(site).await else {
        return Ok(());
    };
    let theirs = over_ssh.nodes().await.map_err(|why| failure(why.into()))?;
    let is_shared = |node: &Node| {
        nodes
            .iter()
            .any(|own| own.metadata.uid == node.metadata.uid)
    };
    if theirs.iter().any(is_shared) {
        return Ok(());
    }

    let message =
        format!("{label}: its node addresses lead to another cluster; nothing was written");
    Err(CliFailure::new(ExitKind::Refused, message)
        .hint("if the nodes are behind a bastion: --ssh-common-args '-J BASTION'"))
}

async fn read_hosts(
    args: &InitArgs,
    site: &ClusterSite,
    kube: &KubeClient,
    first: Option<&FirstHost<'_>>,
    context: &CommandContext,
) -> Result<ImportedInventory, CliFailure> {
    let site_of = |machines: &[ImportedMachine]| {
        let mut machines = machines.to_vec();
        first
            .map_or(Ok(()), |first| first.share_route(&mut machines))
            .ok()?;
        temporary_site(args, &machines, context).ok()
    };
    let draft = discover::discover(site, kube, site_of)
        .await
        .map_err(failure)?;
    add_logins(draft, args, first, context)
}

/// Stores the connection options, so that later commands connect in the same way.
fn add_logins(
    mut draft: ImportedInventory,
    args: &InitArgs,
    first: Option<&FirstHost<'_>>,
    context: &CommandContext,
) -> Result<ImportedInventory, CliFailure> {
    let way = &args.operation.connection;
    let key = way.private_key.as_deref();
    let key = key.map(|key| context.directory.join(context.path(key)));
    let typed = [
        ("ansible_user", way.user.clone()),
        (
            "ansible_ssh_private_key_file",
            key.map(|key| key.display().to_string()),
        ),
        ("ansible_ssh_common_args", way.ssh_common_args.clone()),
    ];
    let typed = typed.into_iter();
    draft
        .vars
        .extend(typed.filter_map(|(name, value)| Some((name, value?))));

    if let Some(first) = first {
        first.share_route(&mut draft.machines)?;
    }
    route::move_shared_variables(&mut draft);
    Ok(draft)
}

/// Builds a site from `machines`, without an inventory file. The control-plane nodes are also put
/// in the etcd group, so that etcd is searched for on them.
fn temporary_site(
    args: &InitArgs,
    machines: &[ImportedMachine],
    context: &CommandContext,
) -> Result<ClusterSite, CliFailure> {
    let mut inventory = Inventory::default();
    for machine in machines {
        // `discover` lets only plain names and addresses through.
        let vars = machine.vars.iter();
        let vars = vars.map(|(name, text)| ((*name).to_owned(), Value::name(text)));
        inventory.add_host(&machine.name, vars.collect())?;
        if machine.plane {
            inventory.add_to_group(groups::CONTROL_PLANE[0], &machine.name)?;
            inventory.add_to_group(groups::ETCD, &machine.name)?;
        }
    }
    args.operation
        .site_of(Arc::new(inventory), "init".to_owned(), context)
}

fn failure(why: OperationError) -> CliFailure {
    CliFailure {
        kind: ExitKind::Failed,
        ..why.into()
    }
}
