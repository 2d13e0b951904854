//! The operations, each with its options, the facts that it observes, and its plan.
//!
//! ```
//! use kopsrun_operations::OperationRequest;
//! use kopsrun_step_engine::RunMode;
//! use kopsrun_operations::replace_node::ReplaceOptions;
//!
//! let request = OperationRequest::from(ReplaceOptions {
//!     node: "node4".to_owned(),
//!     ..ReplaceOptions::default()
//! });
//! assert_eq!(request.command(), "replace-node");
//! // `request.run(&cx)` carries it out. The run record keeps this, for `kopsrun resume`.
//! assert_eq!(request.to_record(RunMode::default())["node"], "node4");
//! ```

#![warn(clippy::too_many_lines)]

pub mod add_node;
pub mod apply;
pub mod change_address;
pub mod change_endpoint;
mod change_members;
mod child_run;
mod closing_backup;
pub mod configure;
pub(crate) mod driver;
pub mod fence_node;
mod move_control_plane;
mod operation;
pub mod patch;
pub mod rebuild;
pub mod recover_etcd;
pub mod recovery;
mod recovery_lock;
pub mod reinstall_nodes;
pub mod remove_node;
pub mod renew_certs;
pub mod replace_node;
mod request;
pub mod restore_etcd;
pub mod restore_objects;
pub mod rotate_certs;
pub mod rotate_secrets;
pub mod start_etcd;
pub mod unfence_node;
pub mod update_etcd_servers;
pub mod upgrade;
pub mod upgrade_etcd;

pub(crate) use operation::Operation;

use kopsrun_journal::RunMeta;
use kopsrun_state::{ClusterState, PlanResult};
use kopsrun_step_engine::RunContext;
use kopsrun_step_engine::report::{OperationReport, OperationStop};
use kopsrun_steps::{members, remove};
use request::{RequestOptions, parse_options};
use serde_json::{Value, json};

macro_rules! define_requests {
    ($($variant:ident($options:ty),)*) => {
        /// One variant for each operation. Make it with `into()` from the operation's options.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum OperationRequest {
            $($variant(Box<$options>),)*
        }

        $(impl From<$options> for OperationRequest {
            fn from(options: $options) -> Self {
                Self::$variant(Box::new(options))
            }
        })*

        impl OperationRequest {
            /// Returns the command as it is typed, which is also the name of its runs.
            pub fn command(&self) -> &'static str {
                match self {
                    $(Self::$variant(options) => options.name(),)*
                }
            }

            fn options_to_json(&self) -> Value {
                match self {
                    $(Self::$variant(options) => json!(options),)*
                }
            }

            fn parse_record(meta: &RunMeta) -> Option<Self> {
                None$(.or_else(|| parse_options::<$options>(meta).map(Self::from)))*
            }

            async fn execute(&self, cx: &RunContext) -> Result<OperationReport, OperationStop> {
                match self {
                    $(Self::$variant(options) => options.execute(cx).await,)*
                }
            }

            /// See [`driver::preview`].
            pub(crate) async fn preview(&self, cx: &RunContext) -> Result<Vec<String>, OperationStop> {
                match self {
                    $(Self::$variant(options) => options.preview(cx).await,)*
                }
            }

            /// Asks `state` for every fact that the plan needs.
            pub fn try_plan(&self, cx: &RunContext, state: &ClusterState) -> PlanResult<()> {
                match self {
                    $(Self::$variant(options) => options.try_plan(cx, state),)*
                }
            }
        }
    };
}

define_requests! {
    AddNode(add_node::AddOptions),
    Apply(apply::ApplyOptions),
    ChangeAddress(change_address::AddressOptions),
    ChangeEndpoint(change_endpoint::EndpointOptions),
    ChangeMembers(members::MemberChange),
    Configure(configure::ConfigureOptions),
    FenceNode(fence_node::FenceOptions),
    Patch(patch::PatchOptions),
    Rebuild(rebuild::RebuildOptions),
    Recover(recovery::RecoverOptions),
    ReinstallNodes(reinstall_nodes::ReinstallOptions),
    RemoveNode(remove::RemoveOptions),
    RenewCerts(renew_certs::RenewOptions),
    ReplaceNode(replace_node::ReplaceOptions),
    RecoverEtcd(recover_etcd::RecoverEtcdOptions),
    RestoreEtcd(restore_etcd::RestoreEtcdOptions),
    RestoreObjects(restore_objects::RestoreObjectsOptions),
    RotateCerts(rotate_certs::RotateCertsOptions),
    RotateSecrets(rotate_secrets::RotateOptions),
    StartEtcd(start_etcd::StartEtcdOptions),
    UnfenceNode(unfence_node::UnfenceOptions),
    UpdateEtcdServers(update_etcd_servers::EtcdServersOptions),
    Upgrade(upgrade::UpgradeOptions),
    UpgradeEtcd(upgrade_etcd::EtcdUpgradeOptions),
}

impl OperationRequest {
    /// Returns true for a planned change. A repair or a restore must not be delayed by a mere
    /// suspicion, such as a variable that looks misspelt.
    pub fn can_wait(&self) -> bool {
        matches!(
            self,
            Self::AddNode(_)
                | Self::Apply(_)
                | Self::ChangeEndpoint(_)
                | Self::Configure(_)
                | Self::Patch(_)
                | Self::RotateCerts(_)
                | Self::RotateSecrets(_)
                | Self::Upgrade(_)
                | Self::UpgradeEtcd(_)
        )
    }
}
