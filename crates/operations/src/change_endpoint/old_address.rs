//! Finds the programs that are still connected to the old address.

use super::{EndpointContext, format_address};
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::quote;
use kopsrun_facts::urls::is_loopback;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::fan_out::try_join_hosts;
use kopsrun_step_engine::wording::list_some;
use std::collections::BTreeSet;

/// A script that prints the programs with a connection to `$old`, or `?` if it can't tell.
const LIST_CLIENTS: &str = r#"resolve() { getent ahosts "$1" | cut -d' ' -f1 | sort -u; }
command -v ss >/dev/null || { echo '?'; exit 0; }
for address in $(resolve "$old"); do
  if [ $old_port = $new_port ] && resolve "$new" | grep -qxF "$address"; then echo '?'; continue; fi
  case $address in *:*) address="[$address]" ;; esac
  ss -Htnp state established dst "$address:$old_port" | sed -n 's/.*users:(("\([^"]*\)".*/\1/p'
done"#;

impl EndpointContext {
    async fn list_clients(&self, host: &str) -> Result<BTreeSet<String>, OperationError> {
        let remote = self.cx.site.host(host).await?;
        let mut programs = BTreeSet::new();
        for old in &self.former {
            // A control-plane node keeps using its own API server, and load balancers use all of
            // them.
            if self.is_control_plane_address(host, old)
                || is_loopback(&old.0) && self.control_plane_ports.contains_key(host)
            {
                continue;
            }

            let is_backend = self
                .control_plane_ports
                .keys()
                .any(|other| self.is_control_plane_address(other, old));
            let old_host = quote(&old.0);
            let new_host = quote(&self.new.0);
            let script = format!(
                "old={old_host} old_port={} new={new_host} new_port={}\n{LIST_CLIENTS}",
                old.1, self.new.1
            );
            let found = remote.script(&script).await?;
            programs.extend(
                found
                    .lines()
                    .filter(|name| !(is_backend && ["nginx", "haproxy"].contains(name)))
                    .map(str::to_owned),
            );
        }
        Ok(programs)
    }

    /// Reports which programs are still connected to the old address. Fails if one of them is a
    /// component of the cluster.
    pub(super) async fn prove_unused(&self) -> Result<String, OperationError> {
        let old = list_some(self.former.iter().map(format_address));
        let all = try_join_hosts(
            self.nodes
                .keys()
                .map(|host| self.list_clients(host))
                .collect(),
        )
        .await?;

        let mut others = Vec::new();
        let mut unknown = Vec::new();
        for (host, programs) in self.nodes.keys().zip(all) {
            for program in programs {
                // The kernel truncates a process name to 15 characters.
                if ComponentKind::ALL
                    .iter()
                    .any(|kind| format!("{:.15}", kind.program()) == program)
                {
                    return Err(OperationError::new(format!(
                        "{program} on {host} is still connected to {old}"
                    ))
                    .hint("look for that address in its flags, such as --master"));
                } else if program == "?" {
                    unknown.push(host);
                } else {
                    others.push(format!("{program} on {host}"));
                }
            }
        }

        let result = match (others.is_empty(), unknown.is_empty()) {
            (false, _) => format!("KEEP {old}: it is still used by {}", list_some(&others)),
            (true, false) => format!(
                "the use of {old} can't be checked on {}",
                list_some(&unknown)
            ),
            (true, true) => format!("no client in the nodes' own network is connected to {old}"),
        };
        Ok(self.proof.get_or_init(|| result).clone())
    }
}
