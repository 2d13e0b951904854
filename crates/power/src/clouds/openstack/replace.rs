//! How a machine of Magnum is replaced: it is stopped, its volumes are freed, and then a worker is named to Magnum, which
//! takes it away and builds another, and a machine of the control plane is marked in Heat, whose next update does the same.
//!
//! What is true is asked of Heat, which knows a machine by its server also when Nova has lost that.

use super::super::{CloudError, ReplacementProgress, ReplacementStage, progress, read};
use super::heat::{self, HeatResource, HeatStack, SERVER};
use super::keystone::KeystoneClient;
use super::magnum::{self, MagnumCluster};
use super::{cinder, nova};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How often it is looked whether the machine has stopped and its volumes are free. On a host that is dead it never
/// does, and Nova frees them with the server.
const LOOKS: u32 = 12;

#[derive(Serialize, Deserialize)]
struct MagnumTicket {
    server: String,
    /// The stack that has the server.
    stack: String,
    /// The group of workers; none for a machine of the control plane.
    group: Option<String>,
    /// Calls in which the machine was being stopped.
    looks: u32,
    /// Magnum or Heat has accepted the replacement, and isn't asked for it twice.
    asked: bool,
}

/// `server` comes from the machine, and only counts as long as there is no ticket.
pub(super) async fn replace(
    keystone: &KeystoneClient,
    cluster: &str,
    server: Result<String, CloudError>,
    control_plane: bool,
    ticket: Option<&Value>,
) -> Result<ReplacementProgress, CloudError> {
    let cluster = magnum::cluster(keystone, cluster).await?;
    let Some(mut ticket) = read::<MagnumTicket>(ticket)? else {
        let ticket = find(keystone, &cluster, server?, control_plane).await?;
        let state = ReplacementStage::Going(format!("server {} will be replaced", ticket.server));
        return progress(&ticket, state);
    };
    let stack = heat::stack(keystone, &ticket.stack).await?;
    let state = match busy(&cluster, &stack) {
        Some(state) => state,
        None => advance(keystone, &cluster, &stack, &mut ticket).await?,
    };
    progress(&ticket, state)
}

/// The stack, and for a worker the group, that has the server. A wrong group would lose a healthy machine.
async fn find(
    keystone: &KeystoneClient,
    cluster: &MagnumCluster,
    server: String,
    control_plane: bool,
) -> Result<MagnumTicket, CloudError> {
    let places = if control_plane {
        vec![(cluster.stack_id.clone(), None)]
    } else {
        let groups = magnum::workers(keystone, &cluster.uuid).await?;
        let place = |group: magnum::MagnumNodeGroup| {
            let stack = group.stack_id.unwrap_or_else(|| cluster.stack_id.clone());
            (stack, Some(group.uuid))
        };
        groups.into_iter().map(place).collect()
    };
    for (id, group) in places {
        let stack = heat::stack(keystone, &id).await?;
        let resources = heat::resources(keystone, &stack).await?;
        if resources
            .iter()
            .any(|resource| is_server(resource, &server))
        {
            return Ok(MagnumTicket {
                server,
                stack: id,
                group,
                looks: 0,
                asked: false,
            });
        }
    }
    Err(CloudError::Unknown {
        node: server,
        why: "no Heat stack of the cluster contains this server".to_owned(),
    })
}

fn is_server(resource: &HeatResource, server: &str) -> bool {
    resource.kind == SERVER && resource.id.as_deref() == Some(server)
}

/// Nothing is asked of a cluster that is being changed, by us or by others: Magnum would accept it and mix up both.
fn busy(cluster: &MagnumCluster, stack: &HeatStack) -> Option<ReplacementStage> {
    let reason = |reason: &Option<String>| reason.clone().unwrap_or_default();
    let both = [
        ("Magnum", &cluster.status, reason(&cluster.status_reason)),
        ("Heat", &stack.status, reason(&stack.reason)),
    ];
    let failed = both
        .iter()
        .find(|(_, status, _)| status.ends_with("_FAILED"));
    // Magnum learns late what Heat has ended, so what goes on counts more than what has failed.
    let going = both
        .iter()
        .find(|(_, status, _)| status.ends_with("_IN_PROGRESS"));
    let going =
        going.map(|(who, status, _)| ReplacementStage::Going(format!("{who} reports {status}")));
    let failed = failed.map(|(who, status, why)| {
        ReplacementStage::Failed(format!("{who} reports {status}: {why}"))
    });
    going.or(failed)
}

async fn advance(
    keystone: &KeystoneClient,
    cluster: &MagnumCluster,
    stack: &HeatStack,
    ticket: &mut MagnumTicket,
) -> Result<ReplacementStage, CloudError> {
    let resources = heat::resources(keystone, stack).await?;
    let Some(resource) = resources
        .iter()
        .find(|resource| is_server(resource, &ticket.server))
    else {
        return Ok(ReplacementStage::Done(format!(
            "server {} was replaced",
            ticket.server
        )));
    };
    if ticket.asked {
        return Ok(ReplacementStage::Going(
            "the replacement was accepted but has not started yet".to_owned(),
        ));
    }
    // Any update builds all that is marked, and two machines of a control plane at once cost its quorum.
    let other =
        |one: &&HeatResource| one.is_marked() && one.kind == SERVER && one.id != resource.id;
    if let Some(other) = resources.iter().find(other) {
        let id = other.id.as_deref().unwrap_or(&other.name);
        let why = format!("Heat would also rebuild server {id}, which is marked as unhealthy");
        return Ok(ReplacementStage::Failed(why));
    }
    if ticket.looks < LOOKS
        && let Some(what) = stop_and_detach(keystone, &ticket.server).await?
    {
        ticket.looks += 1;
        return Ok(ReplacementStage::Going(what));
    }
    let asked = match &ticket.group {
        Some(group) => resize(keystone, cluster, group, &ticket.server).await,
        None => rebuild(keystone, stack, &resources, resource).await,
    };
    match asked {
        Ok(ReplaceRequest::Marked(what)) => Ok(ReplacementStage::Going(what)),
        Ok(ReplaceRequest::Whole(what)) => {
            ticket.asked = true;
            Ok(ReplacementStage::Going(what))
        }
        Ok(ReplaceRequest::Not(why)) => Ok(ReplacementStage::Failed(why)),
        // Somebody was faster, and the next look tells who.
        Err(error) if error.is_conflict() => Ok(ReplacementStage::Going(error.to_string())),
        Err(error) if error.is_final() => Ok(ReplacementStage::Failed(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Stops the server and takes its volumes away, so that pods can have them elsewhere. `None` once that's done.
async fn stop_and_detach(
    keystone: &KeystoneClient,
    id: &str,
) -> Result<Option<String>, CloudError> {
    let Some(server) = nova::server(keystone, id).await? else {
        return Ok(None);
    };
    if let Some(task) = &server.task {
        return Ok(Some(format!("the server is {task}")));
    }
    if matches!(server.status.as_str(), "ACTIVE" | "ERROR") {
        return match nova::stop(keystone, &server).await {
            Err(error) if !error.is_final() => Err(error),
            Err(error) => Ok(Some(error.to_string())),
            Ok(()) => Ok(Some("the server is being stopped".to_owned())),
        };
    }
    let mut freed = None;
    for attached in &server.volumes {
        let volume = cinder::volume(keystone, &attached.id).await?;
        if volume.is_bootable() {
            continue;
        }
        if volume.status == "in-use" {
            nova::detach(keystone, &server, &attached.id).await?;
        }
        freed = Some(format!("volume {} is being detached", attached.id));
    }
    Ok(freed)
}

enum ReplaceRequest {
    /// A part of what has to be said; the next call says more.
    Marked(String),
    Whole(String),
    Not(String),
}

async fn resize(
    keystone: &KeystoneClient,
    cluster: &MagnumCluster,
    group: &str,
    server: &str,
) -> Result<ReplaceRequest, CloudError> {
    let groups = magnum::workers(keystone, &cluster.uuid).await?;
    let Some(group) = groups.into_iter().find(|one| one.uuid == group) else {
        return Ok(ReplaceRequest::Not(format!(
            "node group {group} no longer exists"
        )));
    };
    magnum::replace(keystone, &cluster.uuid, &group, server).await?;
    Ok(ReplaceRequest::Whole(format!(
        "Magnum is replacing the server in node group {}",
        group.name
    )))
}

/// The root volume and the server are marked, then the stack is updated. Marks are seen by the next call, whoever makes it.
async fn rebuild(
    keystone: &KeystoneClient,
    stack: &HeatStack,
    resources: &[HeatResource],
    server: &HeatResource,
) -> Result<ReplaceRequest, CloudError> {
    let root = root_volume(keystone, resources, server).await?;
    for resource in root.into_iter().chain([server]) {
        if !resource.is_marked() {
            heat::mark(keystone, resource).await?;
            return Ok(ReplaceRequest::Marked(format!(
                "{} is marked as unhealthy",
                resource.name
            )));
        }
    }
    heat::update(keystone, stack).await?;
    Ok(ReplaceRequest::Whole(
        "Heat is building a new server".to_owned(),
    ))
}

/// The volume that the server starts from, if it has one. Others hold data, among them that of etcd, and stay.
async fn root_volume<'a>(
    keystone: &KeystoneClient,
    resources: &'a [HeatResource],
    server: &HeatResource,
) -> Result<Option<&'a HeatResource>, CloudError> {
    let Some(id) = &server.id else {
        return Ok(None);
    };
    let attached = nova::server(keystone, id)
        .await?
        .map(|server| server.volumes);
    for volume in attached.unwrap_or_default() {
        let resource = resources
            .iter()
            .find(|one| one.id.as_ref() == Some(&volume.id));
        if resource.is_some() && cinder::volume(keystone, &volume.id).await?.is_bootable() {
            return Ok(resource);
        }
    }
    Ok(None)
}
