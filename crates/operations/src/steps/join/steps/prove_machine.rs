//! The end of `prepare-machine`: the runtime and the kubelet work on this machine. That is known before a node or a member is removed.

use crate::engine::StepFailure;
use crate::facts::machine::read_machine;
use crate::steps::join::join_context::{JoinContext, NewNode};
use indexmap::IndexMap;
use kopsrun_cluster::machine::{ComponentKind, ProcessSelector};
use kopsrun_cluster::quote;
use serde_json::json;

/// On a machine that has passed, until it is a node or reboots.
pub(super) const PROVEN: &str = "/run/kopsrun-prepared";

impl JoinContext {
    /// A restart: a package may have started it before its settings were there.
    pub(super) async fn start_runtime(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let remote = &new_node.remote;
        for (index, unit) in self.peer.units.iter().enumerate() {
            let args = json!({ "name": unit, "state": "restarted", "enabled": true, "daemon_reload": index == 0 });
            if remote
                .run(remote.task("systemd", args), IndexMap::new())
                .await
                .is_err()
            {
                let failure = StepFailure::new(format!(
                    "{unit} doesn't start on {} with the settings of {}",
                    new_node.host, self.peer.remote.name
                ));
                return Err(add_log(failure, new_node, unit, ".").await);
            }
        }
        Ok(())
    }

    /// The kubelet is the one client of CRI that every node has.
    pub(super) async fn try_kubelet(&self, new_node: &NewNode) -> Result<(), StepFailure> {
        let (host, remote) = (&new_node.host, &new_node.remote);
        let pods =
            remote.select_processes(ProcessSelector::ControlGroup("kubepods".to_owned()), None);
        // An earlier run has started the real one. The trial would stop its pods, which may be an etcd member.
        if self.node_of(new_node).await?.is_some() || !pods.await?.is_empty() {
            return Ok(());
        }
        // The runtime calls these only for the first pod.
        let helpers = new_node.plan.programs.iter().filter(|one| {
            ["/runc", "/crun", "/conmon"]
                .iter()
                .any(|name| one.path.ends_with(name))
        });
        let helpers = Vec::from_iter(helpers.map(|one| {
            format!(
                "said=$({} --version 2>&1) || {{ echo \"$said\" | cut -c -300; exit; }}\n",
                quote(&one.path)
            )
        }))
        .concat();
        let machine = read_machine(remote).await?;
        let kubelet = machine.component(ComponentKind::Kubelet);
        let (config, program) = kubelet
            .and_then(|one| Some((&one.config, one.program_on_host()?)))
            .ok_or_else(|| {
                StepFailure::new(format!(
                    "{host}: the command line of the kubelet can't be read from its unit"
                ))
                .hint("check it there: systemctl cat kubelet")
            })?;
        let flags = Vec::from_iter(
            config
                .flags
                .iter()
                .map(|(name, value)| quote(&format!("--{name}={value}"))),
        )
        .join(" ");
        let script = format!(
            "{helpers}set -- {} {flags}\n{}",
            quote(&program),
            include_str!("try_kubelet.sh")
        );
        let complaint = remote.script(&script).await?;
        if complaint.is_empty() {
            return Ok(remote.script(&format!(": >{PROVEN}")).await.map(drop)?);
        }
        let failure = StepFailure::new(format!("the kubelet doesn't work on {host}: {complaint}"));
        Err(match self.peer.units.first() {
            Some(unit) if complaint.contains("runtime") => {
                add_log(
                    failure,
                    new_node,
                    unit,
                    "failed to load plugin.*cri|level=fatal",
                )
                .await
            }
            _ => failure.hint("correct that on the machine, then run this command again"),
        })
    }
}

/// With the last line of the unit's own log that matches.
async fn add_log(
    mut failure: StepFailure,
    new_node: &NewNode,
    unit: &str,
    pattern: &str,
) -> StepFailure {
    let script = format!(
        "journalctl _SYSTEMD_UNIT={} -n 200 -o cat --no-pager | grep -E '{pattern}' | tail -n 1 | cut -c -500",
        quote(unit)
    );
    let line = new_node.remote.script(&script).await.unwrap_or_default();
    failure
        .hints
        .extend((!line.is_empty()).then(|| format!("{unit} says: {line}")));
    failure.hint(format!(
        "check its log: kopsrun exec {} -b -m command -a 'journalctl -u {unit} -n 50'",
        new_node.host
    ))
}
