//! Who owns the machines below the nodes, and can look at them, reboot them and put others in their place.
//!
//! Nothing here decides whether that is right: guards do, before they ask. Nothing here waits either: a replacement is
//! asked for again and again until it has ended, and each call looks at what is true and does the next thing that is
//! missing. What it has to remember is its ticket, which the caller keeps, so that another daemon can go on.

mod digitalocean;
mod exec;
mod openstack;
mod settings;

pub use crate::{CloudError, PowerState};
pub use settings::CloudSettings;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The machine behind a node, as Kubernetes describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CloudMachine {
    pub node: String,
    pub labels: BTreeMap<String, String>,
    /// `spec.providerID`
    pub provider_id: Option<String>,
    /// `status.nodeInfo.machineID`
    pub machine_id: Option<String>,
    pub addresses: Vec<String>,
    pub control_plane: bool,
}

/// How far a replacement came.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplacementProgress {
    /// To be kept before the next call, which gets it.
    pub ticket: Value,
    pub state: ReplacementStage,
}

/// With words for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplacementStage {
    /// Ask again; how long that makes sense is for the caller to say.
    Going(String),
    Done(String),
    /// Asking again changes nothing.
    Failed(String),
}

pub trait CloudProvider: crate::PowerControl {
    /// Why nothing may be begun: healing is switched off there, or the cluster is being changed. A replacement that is
    /// under way changes it too, so this is asked before one begins and not while it goes on.
    fn blocking_reason(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>>;

    /// Asks for it; whether the machine came back shows in its boot ID. One that is off is switched on.
    fn reboot<'a>(&'a self, machine: &'a CloudMachine) -> BoxFuture<'a, Result<(), CloudError>>;

    /// The first call, without a ticket, changes nothing: what it returns is written down before the second one acts.
    /// After an error the ticket stays as it was, and the same call may be made again.
    fn replace<'a>(
        &'a self,
        machine: &'a CloudMachine,
        ticket: Option<&'a Value>,
    ) -> BoxFuture<'a, Result<ReplacementProgress, CloudError>>;

    /// Tells the cloud which nodes are unhealthy and why, where it wants to know.
    fn report(
        &self,
        _unhealthy: BTreeMap<String, String>,
    ) -> BoxFuture<'_, Result<(), CloudError>> {
        Box::pin(async { Ok(()) })
    }
}

/// The ticket as the cloud wrote it; `null` is none, for a cloud that had nothing to say when it was first asked.
fn read<T: serde::de::DeserializeOwned>(ticket: Option<&Value>) -> Result<Option<T>, CloudError> {
    match ticket {
        None | Some(Value::Null) => Ok(None),
        Some(ticket) => T::deserialize(ticket)
            .map(Some)
            .map_err(|error| CloudError::Ticket(error.to_string())),
    }
}

fn progress(
    ticket: &impl Serialize,
    state: ReplacementStage,
) -> Result<ReplacementProgress, CloudError> {
    let ticket = serde_json::to_value(ticket);
    let ticket = ticket.map_err(|error| CloudError::Ticket(error.to_string()))?;
    Ok(ReplacementProgress { ticket, state })
}

/// A cloud that asks for patience hasn't failed: the replacement goes on where it was.
fn retry_if_transient(
    ticket: Option<&Value>,
    came: Result<ReplacementProgress, CloudError>,
) -> Result<ReplacementProgress, CloudError> {
    match came {
        Err(error @ CloudError::Limited { .. }) => Ok(ReplacementProgress {
            ticket: ticket.cloned().unwrap_or_default(),
            state: ReplacementStage::Going(error.to_string()),
        }),
        came => came,
    }
}
