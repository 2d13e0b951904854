//! Whoever can switch a machine without its help: a management controller (BMC), a fence agent, a cloud. Nothing here decides whether
//! that is right.
//!
//! ```
//! let fence = serde_json::json!({ "agent": "fence_pve", "options": { "ip": "pve1", "plug": 105 } });
//! let device = kopsrun_power::FenceDevice::open(&fence, &|path| path.into()).expect("valid settings");
//! assert_eq!(device.control.name(), "fence_pve");
//! ```

pub mod clouds;
mod error;
mod fence_agent;
mod fence_device;
mod http;
mod program;
mod redfish;

pub use error::CloudError;
pub use fence_device::{FenceDevice, is_same_uuid};

use clouds::CloudMachine;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What a device says about a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PowerState {
    Running,
    /// Proven to be off.
    Stopped,
    Missing,
    /// Neither of them, in the device's own word.
    Changing(String),
}

/// Clouds find the machine by its node. The settings of the others lead to one machine.
pub trait PowerControl: Send + Sync {
    /// For messages. It has no secret.
    fn name(&self) -> &str;

    fn power<'a>(
        &'a self,
        machine: &'a CloudMachine,
    ) -> BoxFuture<'a, Result<PowerState, CloudError>>;

    /// Without a shutdown, where the device can. Success only means that it was accepted: [`Self::power`] shows the result.
    fn set_power<'a>(
        &'a self,
        machine: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>>;

    /// Returns the time that the device may take to report a state that it has accepted.
    fn switch_limit(&self) -> Duration {
        Duration::from_mins(1)
    }

    /// The SMBIOS UUID of the machine. None: the device doesn't tell.
    fn read_uuid(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>> {
        Box::pin(async { Ok(None) })
    }
}
