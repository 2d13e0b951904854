//! Gives the hosts that `init --host` finds the user and the route by which that host was reached.
//!
//! The cluster knows only bare addresses, and the entry of an alias in ssh_config doesn't apply to them.

use crate::cli::failure::CliFailure;
use crate::connection::{ConnectionSettings, SharedRoute};
use crate::language::inventory::import::{ImportedInventory, ImportedMachine};
use crate::step_engine::OperationError;
use crate::step_engine::cluster_site::ClusterSite;

const COMMON_ARGS: &str = "ansible_ssh_common_args";

/// The host of `--host`, after a login.
pub(super) struct FirstHost<'a> {
    alias: &'a str,
    settings: &'a ConnectionSettings,
    /// The port on which its sshd listens. That of the alias may be a forwarded one.
    port: Option<u16>,
}

impl<'a> FirstHost<'a> {
    pub(super) async fn read(
        site: &'a ClusterSite,
        alias: &'a str,
    ) -> Result<Self, OperationError> {
        let link = site.pool.link(&(site.target)(alias)?).await?;
        let output = link.exec("echo $SSH_CONNECTION", None).await?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let port = printed.split_whitespace().last();
        Ok(Self {
            alias,
            settings: site.pool.settings(),
            port: port.and_then(|port| port.parse().ok()),
        })
    }

    /// Adds the connection variables to each of `machines`.
    pub(super) fn share_route(&self, machines: &mut [ImportedMachine]) -> Result<(), CliFailure> {
        for machine in machines {
            let address = machine
                .vars
                .iter()
                .find(|(name, _)| *name == "ansible_host");
            let address = address.map_or(&machine.name, |(_, address)| address);
            let route = SharedRoute::resolve(self.alias, address, self.settings)
                .map_err(OperationError::from)?;

            machine.vars.push(("ansible_user", route.user));
            if let Some(port) = self.port.filter(|port| *port != 22 && !route.has_own_port) {
                machine.vars.push(("ansible_port", port.to_string()));
            }
            if !route.args.is_empty() {
                // The variable takes the place of the option, and of Ansible's setting.
                let given = self.settings.variables.get(COMMON_ARGS).cloned();
                let words: Vec<String> = given.into_iter().chain(route.args).collect();
                machine.vars.push((COMMON_ARGS, words.join(" ")));
            }
        }
        Ok(())
    }
}

/// Moves the connection variables that all machines share to the group `all`, where they also hold for hosts that are added later.
pub(super) fn move_shared_variables(draft: &mut ImportedInventory) {
    let first = draft.machines.first();
    let mut shared = first
        .map(|machine| machine.vars.clone())
        .unwrap_or_default();
    shared.retain(|variable| {
        ["ansible_user", "ansible_port", COMMON_ARGS].contains(&variable.0)
            && draft
                .machines
                .iter()
                .all(|machine| machine.vars.contains(variable))
    });

    for machine in &mut draft.machines {
        machine.vars.retain(|variable| !shared.contains(variable));
    }
    draft
        .vars
        .retain(|(name, _)| shared.iter().all(|(own, _)| own != name));
    draft.vars.extend(shared);
}
