//! Finds objects that have the old address in their settings, and programs still connected to it.

use super::{EndpointContext, format_address};
use crate::engine::StepFailure;
use crate::engine::fan_out::try_join_hosts;
use crate::facts::settings::to_text;
use crate::facts::urls::is_loopback;
use crate::wording::list_some;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kopsrun_cluster::machine::ComponentKind;
use kopsrun_cluster::quote;
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The kinds of objects that are searched for the old address, each with its API path.
const WITH_SETTINGS: [(&str, &str); 5] = [
    ("Secret", "/api/v1/secrets?fieldSelector=type%3DOpaque"),
    ("ConfigMap", "/api/v1/configmaps"),
    ("DaemonSet", "/apis/apps/v1/daemonsets"),
    ("Deployment", "/apis/apps/v1/deployments"),
    ("StatefulSet", "/apis/apps/v1/statefulsets"),
];
/// The ConfigMaps that this operation updates itself.
const REWRITTEN: [&str; 3] = [
    "kube-system/kubeadm-config",
    "kube-system/kube-proxy",
    "kube-public/cluster-info",
];
/// A script that prints the programs with a connection to `$old`, or `?` if it can't tell.
const LIST_CLIENTS: &str = r#"resolve() { getent ahosts "$1" | cut -d' ' -f1 | sort -u; }
command -v ss >/dev/null || { echo '?'; exit 0; }
for address in $(resolve "$old"); do
  if [ $old_port = $new_port ] && resolve "$new" | grep -qxF "$address"; then echo '?'; continue; fi
  case $address in *:*) address="[$address]" ;; esac
  ss -Htnp state established dst "$address:$old_port" | sed -n 's/.*users:(("\([^"]*\)".*/\1/p'
done"#;

impl EndpointContext {
    pub(super) fn mentions_old_address(&self, text: &str) -> bool {
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || ".-".contains(letter);
        let mut hosts = self
            .former
            .iter()
            .map(|(host, _)| host)
            .filter(|host| !is_loopback(host));
        hosts.any(|host| {
            text.match_indices(host).any(|(at, _)| {
                !text[..at].ends_with(is_part) && !text[at + host.len()..].starts_with(is_part)
            })
        })
    }

    /// Returns the objects in the cluster that have the old address, such as Cilium's DaemonSet in
    /// `KUBERNETES_SERVICE_HOST`.
    pub(super) async fn find_mentions(&self) -> Result<Vec<String>, StepFailure> {
        let mut found = Vec::new();
        for (kind, path) in WITH_SETTINGS {
            let mut visit = |object: Json| {
                let name = ["namespace", "name"]
                    .map(|key| to_text(&object["metadata"][key]))
                    .join("/");
                let values = object["data"]
                    .as_object()
                    .into_iter()
                    .flat_map(|data| data.values())
                    .map(to_text);
                let decode = |value: String| match STANDARD.decode(&value) {
                    Ok(bytes) if kind == "Secret" => String::from_utf8_lossy(&bytes).into_owned(),
                    _ => value,
                };
                let mut settings = values
                    .map(decode)
                    .chain([object["spec"]["template"]["spec"].to_string()]);
                if settings.any(|text| self.mentions_old_address(&text))
                    && !(kind == "ConfigMap" && REWRITTEN.contains(&name.as_str()))
                {
                    found.push(format!("the {kind} {name}"));
                }
            };
            self.kube
                .for_each_object(path, |object| visit(object.take_to_show()))
                .await?;
        }
        Ok(found)
    }

    async fn list_clients(&self, host: &str) -> Result<BTreeSet<String>, StepFailure> {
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
                .any(|plane| self.is_control_plane_address(plane, old));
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
    pub(super) async fn prove_unused(&self) -> Result<String, StepFailure> {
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
                    return Err(StepFailure::new(format!(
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
