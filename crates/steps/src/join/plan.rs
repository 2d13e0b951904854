//! Decides from facts if machines may become nodes. This module does no I/O, so that a test can
//! set up every situation.

use crate::inspect_new_machine::list_machine_problems;
use crate::provisioner::NodeProvisioner;
use kopsrun_cluster::kube::Node;
use kopsrun_facts::new_machine::NewMachineInspection;
use kopsrun_step_engine::OperationError;
use std::collections::BTreeSet;

/// All facts that were observed, at one moment.
pub(super) struct AddFacts<'a> {
    pub(super) nodes: &'a [Node],
    /// The host of the template node.
    pub(super) template: &'a str,
    /// True if the template runs with swap.
    pub(super) template_swaps: bool,
    pub(super) provisioner: &'a NodeProvisioner,
    /// Each host with its facts, or with the reason why it can't be read.
    pub(super) machines: Vec<(&'a str, Result<MachineFacts, OperationError>)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct MachineFacts {
    /// The future name of the node.
    pub(super) name: String,
    pub(super) inspection: NewMachineInspection,
    pub(super) is_of_another_cluster: bool,
    /// True if another machine is a Ready node with that name.
    pub(super) name_is_in_use: bool,
    /// The reason why the machine can't reach the API server, or `None` if it can.
    pub(super) no_api: Option<String>,
    /// A fault in the hostname, or in the labels or taints of the inventory. It is reported only if
    /// the machine has no other problem.
    pub(super) wrong_setting: Option<OperationError>,
}

/// Returns true if the hosts become control-plane nodes. A host that replaces a control-plane node
/// becomes one, whatever group it is in now.
///
/// # Errors
/// A control-plane node is added together with other hosts.
pub(super) fn joins_control_plane(
    hosts: &[String],
    replaced: Option<&String>,
    control_plane_hosts: &[String],
) -> Result<bool, OperationError> {
    let is_control_plane = hosts
        .iter()
        .chain(replaced)
        .any(|host| control_plane_hosts.contains(host));
    if is_control_plane && hosts.len() > 1 {
        Err(OperationError::new(
            "control-plane nodes must be added one at a time, and not together with worker nodes",
        )
        .hint("add one host, wait until it is Ready, then add the next"))
    } else {
        Ok(is_control_plane)
    }
}

/// Checks the machines, and returns the plan's note on how the nodes are set up.
///
/// # Errors
/// A machine is unsuitable. All such machines are named, so that they can be repaired at once.
pub(super) fn plan(facts: &AddFacts<'_>) -> Result<String, OperationError> {
    let mut names = BTreeSet::new();
    let mut unfit = Vec::new();
    for (host, machine) in &facts.machines {
        let checked = machine.as_ref().map_err(Clone::clone).and_then(|machine| {
            check_machine(machine, facts)?;
            if names.insert(&machine.name) {
                Ok(())
            } else {
                Err(OperationError::new(
                    "another new machine has the same hostname",
                ))
            }
        });
        if let Err(why) = checked {
            let named = format!("{host}: ");
            let message = why.message.strip_prefix(&named).unwrap_or(&why.message);
            unfit.push((format!("{named}{message}"), why.hints));
        }
    }

    let mut unfit = unfit.into_iter();
    if let Some((first, hints)) = unfit.next() {
        let others = unfit.map(|(other, _)| other);
        return Err(OperationError::new(first).hints(hints).hints(others));
    }

    let how = match facts.provisioner {
        NodeProvisioner::Kubeadm => "joined by kubeadm",
        NodeProvisioner::Binaries => "its binaries and settings are copied",
        NodeProvisioner::Kubespray(_) => "the new node is installed by kubespray",
        NodeProvisioner::Own(_) => "the new node is installed by your playbook",
    };
    Ok(format!("template node {}: {how}", facts.template))
}

fn check_machine(machine: &MachineFacts, facts: &AddFacts<'_>) -> Result<(), OperationError> {
    let name = &machine.name;
    let mut problems =
        list_machine_problems(&machine.inspection, name, facts.nodes, facts.template_swaps);
    if machine.is_of_another_cluster {
        problems.push("it belongs to another cluster".to_owned());
    }
    if machine.name_is_in_use {
        problems.push(format!(
            "the node {name} already exists on another machine and is Ready"
        ));
    }
    let mut problems = problems.into_iter().chain(machine.no_api.clone());
    match problems.next() {
        Some(first) => Err(problems.fold(OperationError::new(first), OperationError::hint)),
        None => machine.wrong_setting.clone().map_or(Ok(()), Err),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(name: &str) -> MachineFacts {
        MachineFacts {
            name: name.to_owned(),
            inspection: NewMachineInspection {
                free: u64::MAX,
                systemd: true,
                ..NewMachineInspection::default()
            },
            ..MachineFacts::default()
        }
    }

    fn plan_for(
        machines: Vec<(&str, Result<MachineFacts, OperationError>)>,
    ) -> Result<String, OperationError> {
        plan(&AddFacts {
            nodes: &[],
            template: "node4",
            template_swaps: false,
            provisioner: &NodeProvisioner::Kubeadm,
            machines,
        })
    }

    #[test]
    fn every_machine_that_isnt_fit_is_named() {
        let fit = plan_for(vec![("a", Ok(machine("a"))), ("b", Ok(machine("b")))]);
        assert_eq!(
            fit.expect("a plan"),
            "template node node4: joined by kubeadm"
        );

        let foreign = MachineFacts {
            is_of_another_cluster: true,
            no_api: Some("a firewall?".to_owned()),
            wrong_setting: Some(OperationError::new("no taint")),
            ..machine("b")
        };
        let taken = MachineFacts {
            name_is_in_use: true,
            ..machine("e")
        };
        let refused = plan_for(vec![
            ("a", Ok(machine("a"))),
            ("b", Ok(foreign)),
            ("c", Ok(machine("a"))),
            ("d", Err(OperationError::new("no connection"))),
            ("e", Ok(taken)),
        ])
        .expect_err("refused");

        assert_eq!(refused.message, "b: it belongs to another cluster");
        assert_eq!(
            refused.hints,
            [
                "a firewall?",
                "c: another new machine has the same hostname",
                "d: no connection",
                "e: the node e already exists on another machine and is Ready"
            ]
        );
    }

    #[test]
    fn a_control_plane_node_comes_alone() {
        let [cp, a, b] = ["cp", "a", "b"].map(str::to_owned);
        let control_plane_hosts = [cp.clone()];
        let joins = |hosts: &[String], replaced| {
            joins_control_plane(hosts, replaced, &control_plane_hosts).ok()
        };
        assert_eq!(joins(&[a.clone(), b], None), Some(false));
        assert_eq!(joins(std::slice::from_ref(&a), Some(&cp)), Some(true));
        assert_eq!(joins(&[a, cp.clone()], None), None);
    }

    #[test]
    fn a_control_plane_node_is_added_alone() {
        let hosts = ["cp1", "w1", "w2"].map(str::to_owned);
        let check = |new: &[String]| joins_control_plane(new, None, &hosts[..1]);

        assert_eq!(check(&hosts[..1]), Ok(true));
        assert_eq!(check(&hosts[1..]), Ok(false));
        let why = check(&hosts[..2]).expect_err("a refusal").message;
        assert!(
            why.ends_with("one at a time, and not together with worker nodes"),
            "{why}"
        );
    }
}
