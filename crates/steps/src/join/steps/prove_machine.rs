//! The end of `prepare-machine`: verifies that the runtime and the kubelet work on the machine,
//! before any node or etcd member is removed.

use crate::join::join_context::{JoinContext, NewNode};
use crate::supervise::add_unit_log;
use kopsrun_cluster::machine::{ComponentKind, ProcessSelector};
use kopsrun_facts::machine::read_machine;
use kopsrun_step_engine::OperationError;
use serde_json::json;

/// The file that marks a machine that has passed these checks, until it is a node or reboots.
pub(super) const PROVEN: &str = "/run/kopsrun-prepared";

impl JoinContext {
    /// Returns true if the machine has the file [`PROVEN`].
    pub(super) async fn is_proven(&self, new_node: &NewNode) -> Result<bool, OperationError> {
        Ok(self.connect(new_node).await?.stat(PROVEN).await?.is_some())
    }

    pub(super) async fn start_runtime(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let remote = &self.connect(new_node).await?;
        for unit in &self.peer.units {
            let started = self.run_part(new_node, "runtime", [("node_runtime_unit", json!(unit))]);
            if started.await.is_err() {
                let failure = OperationError::new(format!(
                    "{unit} doesn't start on {} with the settings of {}",
                    new_node.host, self.peer.host
                ));
                return Err(add_unit_log(failure, remote, unit, |_| true).await);
            }
        }
        Ok(())
    }

    /// Starts the kubelet without the cluster as a test, and writes [`PROVEN`] if it works.
    pub(super) async fn try_kubelet(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let host = &new_node.host;
        let remote = &self.connect(new_node).await?;
        let pods =
            remote.select_processes(ProcessSelector::ControlGroup("kubepods".to_owned()), None);
        // An earlier run has started the real kubelet. The test would stop its pods, which may
        // include an etcd member.
        if self.node_of(new_node).await?.is_some() || !pods.await?.is_empty() {
            return Ok(());
        }

        // The runtime first calls these programs when a pod starts, so test them separately.
        let helpers = new_node.plan.programs.iter().filter(|program| {
            ["/runc", "/crun", "/conmon"]
                .iter()
                .any(|name| program.path.ends_with(name))
        });
        let helpers: Vec<_> = helpers.map(|program| &*program.path).collect();

        let machine = read_machine(remote).await?;
        let kubelet = machine.component(ComponentKind::Kubelet);
        let (config, program) = kubelet
            .and_then(|kubelet| Some((&kubelet.config, kubelet.program_on_host()?)))
            .ok_or_else(|| {
                OperationError::new(format!(
                    "{host}: the command line of the kubelet can't be read from its unit"
                ))
                .hint("check it there: systemctl cat kubelet")
            })?;
        let flags = config
            .flags
            .iter()
            .map(|(name, value)| format!("--{name}={value}"));
        let command: Vec<_> = [program.to_string()].into_iter().chain(flags).collect();

        let variables = [
            ("node_runtime_helpers", json!(helpers)),
            ("node_kubelet_command", json!(command)),
        ];
        let Err(why) = self.run_part(new_node, "try-kubelet", variables).await else {
            remote.write(PROVEN, b"", ["0644", "0", "0"]).await?;
            return Ok(());
        };

        let failure = OperationError::new(format!("the kubelet doesn't work on {why}"));
        let is_about_cri = |line: &str| {
            line.contains("level=fatal")
                || line.contains("failed to load plugin") && line.contains("cri")
        };
        Err(match self.peer.units.first() {
            Some(unit) if why.message.contains("runtime") => {
                add_unit_log(failure, remote, unit, is_about_cri).await
            }
            _ => failure
.hint(format!("the kubelet's flags and settings are copied from {} in each run: if the fault is in them, correct it there", self.peer.host))
.hint(format!("correct anything else on {host}")),
        })
    }
}
