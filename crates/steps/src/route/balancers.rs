//! Updates the local load balancers (kubespray's nginx or haproxy) through which nodes reach the
//! API servers. Without this, the workers would lose one backend with each control-plane node that
//! moves, until none is left.

use super::STEP_FILE;
use futures::future::join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_facts::api_route::{NodeRoute, former_address};
use kopsrun_facts::urls::{is_loopback, url_host};
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::tagged_playbook::vars;
use kopsrun_step_engine::wording::count_of;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use kopsrun_step_engine::{groups, host_files};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// <https://github.com/kubernetes-sigs/kubespray/tree/master/roles/kubernetes/node/templates/loadbalancer>
const FILES: &[&str] = &["/etc/nginx/nginx.conf", "/etc/haproxy/haproxy.cfg"];
/// The maximum time that a load balancer may take to answer with its new configuration.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);
const TITLE: &str = "Update the local load balancers";
const SENTENCE: &str =
    "update the API server list of nginx or haproxy on each node that has one, one node at a time";

#[derive(Clone)]
pub struct UpdateBalancers {
    pub cx: RunContext,
    /// The host that is no longer a control-plane node afterwards.
    pub without: Option<String>,
    /// The host that has become a control-plane node.
    pub with: Option<String>,
    /// A host that doesn't serve yet: its line is neither added nor removed.
    pub later: Option<String>,
    /// Former addresses of a control-plane node, which are no longer in the inventory.
    pub former: BTreeSet<String>,
}

/// A control-plane node, with the addresses by which a load balancer may know it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BackendHost {
    name: String,
    /// One entry for each kind of address, then the host's name. Empty for a kind that it lacks.
    addresses: Vec<String>,
}

/// A balancer's file on a node, and the text that it should have.
struct OutdatedFile {
    route: NodeRoute,
    path: String,
    file: HostFile,
    text: String,
}

/// A line that names a server: `server ADDRESS:PORT …` of nginx, `server NAME ADDRESS:PORT …` of haproxy.
struct ServerLine<'a> {
    words: Vec<&'a str>,
    /// The index of the address in `words`.
    at: usize,
    port: &'a str,
    /// The index of the address in `backend.addresses`.
    kind: usize,
    backend: &'a BackendHost,
}

/// Returns the path at which a new configuration stays until the load balancer has reloaded it.
/// If this run is killed, a later run finds the file and repeats the reload.
fn pending_path(path: &str) -> String {
    format!("{path}.kopsrun")
}

fn is_api_port(word: &str) -> bool {
    word.trim_end_matches(';').parse() == Ok(PORT)
}

impl<'a> ServerLine<'a> {
    /// Parses a line. Returns `None` unless it is a server line for one of the `known` hosts.
    fn read(line: &'a str, known: &'a [BackendHost]) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.first() != Some(&"server") {
            return None;
        }

        [1, 2].into_iter().find_map(|at| {
            let (address, port) = words.get(at)?.rsplit_once(':')?;
            let address = address.trim_matches(['[', ']']);
            // A host name with another port often means another program on the same host.
            if address.parse::<IpAddr>().is_err() && !is_api_port(port) {
                return None;
            }
            if address.is_empty() {
                return None;
            }

            let (backend, kind) = known.iter().find_map(|backend| {
                let kind = backend
                    .addresses
                    .iter()
                    .position(|other| other == address)?;
                Some((backend, kind))
            })?;
            Some(Self {
                words: words.clone(),
                at,
                port,
                kind,
                backend,
            })
        })
    }

    /// Returns this line for another control-plane node, with the same kind of address if it has
    /// one. Returns `None` if it has no IP address: a load balancer doesn't start if it can't
    /// resolve a name, so names are never used.
    fn line_for_node(&self, backend: &BackendHost) -> Option<String> {
        let same_kind = backend.addresses.get(self.kind);
        let mut addresses = same_kind.into_iter().chain(&backend.addresses);
        let address = addresses.find(|address| address.parse::<IpAddr>().is_ok())?;
        let place = format!("{}:{}", url_host(address), self.port);
        let mut words = self.words.clone();
        words[self.at] = &place;
        if self.at == 2 {
            words[1] = &backend.name;
        }
        Some(words.join(" "))
    }
}

/// Returns the configuration with a server line for each host in `wanted`. New lines are modeled on
/// the last existing one. `known` has the current and former control-plane nodes.
///
/// Returns `None` if nothing changes, if the text names no known host, or if no server would be
/// left.
fn rewrite_upstreams(
    text: &str,
    known: &[BackendHost],
    wanted: &BTreeSet<String>,
) -> Option<String> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let mut servers: BTreeMap<usize, ServerLine<'_>> = lines
        .iter()
        .enumerate()
        .filter_map(|(index, line)| Some((index, ServerLine::read(line, known)?)))
        .collect();
    // The same hosts may be behind other ports too, for an ingress.
    if servers.values().any(|server| is_api_port(server.port)) {
        servers.retain(|_, server| is_api_port(server.port));
    }

    // Prefer a current host as the model: the line of one that is gone may say `backup` or `down`.
    let named = servers
        .iter()
        .rfind(|(_, server)| !server.backend.name.is_empty());
    let (&last, model) = named.or(servers.last_key_value())?;
    let stays = |server: &ServerLine<'_>| wanted.contains(&server.backend.name);
    let is_there = |backend: &BackendHost| servers.values().any(|server| server.backend == backend);
    let new: Vec<String> = known
        .iter()
        .filter(|backend| wanted.contains(&backend.name) && !is_there(backend))
        .filter_map(|backend| model.line_for_node(backend))
        .collect();

    let mut new_text = String::new();
    for (index, line) in lines.iter().enumerate() {
        if servers.get(&index).is_none_or(stays) {
            new_text.push_str(line);
        }
        if index == last {
            let indent = &line[..line.len() - line.trim_start().len()];
            for line in &new {
                if !new_text.is_empty() && !new_text.ends_with('\n') {
                    new_text.push('\n');
                }
                new_text.extend([indent, line.as_str(), "\n"]);
            }
        }
    }

    let has_server = !new.is_empty() || servers.values().any(stays);
    (new_text != text && has_server).then_some(new_text)
}

impl UpdateBalancers {
    pub fn step(self) -> SharedStep {
        let (id, title) = match (&self.later, &self.without) {
            (Some(_), Some(host)) => (
                "balancers-before",
                format!("Remove {host} from the local load balancers"),
            ),
            _ => ("balancers", TITLE.to_owned()),
        };
        StepDefinition::new(id, Self::check_balancers, Self::point)
            .title(title)
            .sentence(SENTENCE)
            .undo(Self::undo)
            .undo_only_if(|handover| !handover.follows_member())
            .bind_context(&Arc::new(self))
    }

    /// Returns a step that only warns of a node that fails, and that can't be undone.
    pub fn best_effort_step(self) -> SharedStep {
        StepDefinition::once("balancers", Self::point_or_warn)
            .title(TITLE)
            .sentence(SENTENCE)
            .bind_context(&Arc::new(self))
    }

    async fn point_or_warn(&self) -> Result<String, OperationError> {
        let (behind, warnings) = self.outdated_balancers().await;
        for text in warnings {
            self.cx.warn(None, text);
        }

        let mut count = 0;
        for outdated in behind {
            let result = outdated.update(&self.cx).await;
            self.cx.check_cancelled()?;
            match result {
                Ok(()) => count += 1,
                Err(why) => self.cx.warn(
                    Some(outdated.route.host.as_str()),
                    format!(
                        "the local load balancer was not updated ({}). Repair the machine, write the API servers into {}, and reload the load balancer",
                        why.message, outdated.path
                    ),
                ),
            }
        }
        Ok(format!("changed {}", count_of(count, "file")))
    }

    /// Returns true if the replaced host is an etcd member. Its move can't be undone, and the API
    /// server beside the old member may have stopped with it.
    fn follows_member(&self) -> bool {
        let moved = self.with.as_ref().and(self.without.as_ref());
        moved.is_some_and(|old| kopsrun_step_engine::groups::is_member(&self.cx.site, old))
    }

    async fn undo(&self) -> Result<String, OperationError> {
        let before = Self {
            without: self.with.clone(),
            with: self.without.clone(),
            ..self.clone()
        };
        before.point().await?;
        Ok("previous API server list restored".to_owned())
    }

    /// Returns the current and former control-plane nodes, and the names of those that remain.
    fn control_plane_hosts(&self) -> (Vec<BackendHost>, BTreeSet<String>) {
        let mut hosts: BTreeSet<String> = groups::control_plane_hosts(&self.cx.site)
            .into_iter()
            .collect();
        hosts.extend(self.with.iter().chain(&self.without).cloned());
        hosts.retain(|host| Some(host) != self.later.as_ref());

        let known = hosts.iter().map(|host| {
            let known = self.cx.site.addresses(host);
            let addresses = known.by_kind().into_iter().map(|address| {
                address
                    .filter(|address| !is_loopback(address))
                    .unwrap_or_default()
                    .to_owned()
            });
            BackendHost {
                name: host.clone(),
                addresses: addresses.collect(),
            }
        });
        let known = known.collect();

        hosts.retain(|host| Some(host) != self.without.as_ref());
        (known, hosts)
    }

    /// Returns the load balancer files that are outdated, and warnings for the operator.
    async fn outdated_balancers(&self) -> (Vec<OutdatedFile>, Vec<String>) {
        let (mut known, wanted) = self.control_plane_hosts();
        let mut hosts = wanted.clone();
        hosts.extend(groups::workers(&self.cx.site));
        hosts.retain(|host| Some(host) != self.without.as_ref());

        let reads = hosts.iter().map(async |host| {
            let remote = self.cx.site.host(host).await?;
            let route = NodeRoute::read(&remote).await?;
            let pending: Vec<_> = FILES.iter().copied().map(pending_path).collect();
            let paths: Vec<_> = pending
                .iter()
                .map(String::as_str)
                .chain(FILES.iter().copied())
                .collect();
            let files = host_files::files(&remote, &paths).await?;
            Ok::<_, OperationError>((route, files))
        });

        let mut routes = Vec::new();
        let mut files = Vec::new();
        let mut warnings = Vec::new();
        for (host, reading) in hosts.iter().zip(join_all(reads).await) {
            match reading {
                Ok((route, files_of_host)) => {
                    routes.push(route);
                    files.push(files_of_host);
                }
                Err(why) => warnings.push(format!(
                    "a local load balancer can't be checked and may be outdated: {host}: {}",
                    why.message
                )),
            }
        }

        let dead = former_address::dead_backends(&self.cx.site, &routes).await;
        warnings.extend(dead.difference(&self.former).map(|address| {
            format!("{address} is removed from the local load balancers: no host or node has it, and nothing answers there")
        }));
        known.extend(self.former.union(&dead).map(|address| BackendHost {
            name: String::new(),
            // The address takes the position of the inventory's `ip`.
            addresses: vec![String::new(), address.clone()],
        }));

        let mut behind = Vec::new();
        for (route, mut files) in routes.iter().zip(files) {
            behind.extend(FILES.iter().filter_map(|&path| {
                let (path, file) = files.remove_entry(path)?;
                let before = String::from_utf8_lossy(file.bytes.expose());
                let unloaded = files
                    .contains_key(&pending_path(&path))
                    .then(|| before.to_string());
                let text = rewrite_upstreams(&before, &known, &wanted).or(unloaded)?;
                Some(OutdatedFile {
                    route: route.clone(),
                    path,
                    file,
                    text,
                })
            }));
        }
        (behind, warnings)
    }

    async fn check_balancers(&self) -> Result<StepCheck, OperationError> {
        let (behind, _) = self.outdated_balancers().await;
        let done = "no outdated API server list found";
        Ok(StepCheck::done_if(behind.is_empty(), done))
    }

    async fn point(&self) -> Result<(), OperationError> {
        let (behind, warnings) = self.outdated_balancers().await;
        for text in warnings {
            self.cx.warn(None, text);
        }
        // Update one node at a time, so that a mistake cuts off only that node.
        for outdated in behind {
            outdated.update(&self.cx).await?;
        }
        Ok(())
    }
}

impl OutdatedFile {
    /// Installs the new file. Restores the old one if a route that worked no longer does.
    async fn update(&self, cx: &RunContext) -> Result<(), OperationError> {
        let worked = self.route.answers(&cx.site).await;
        self.put(cx, self.text.as_bytes()).await?;

        let host = &self.route.host;
        let probe = async || {
            Ok(if !worked || self.route.answers(&cx.site).await {
                Ok(())
            } else {
                Err(String::new())
            })
        };
        let on_timeout = |_| {
            OperationError::new(format!(
                "{host}: the kubelet can't reach an API server with the new {}, so the old file was restored",
                self.path
            ))
            .hint("check the load balancer's log")
        };
        let what = format!("the load balancer on {host}");
        let answered = cx
            .wait()
            .uninterruptible()
            .until(&what, PAUSE, ANSWER_LIMIT, probe, on_timeout)
            .await;

        if answered.is_err() {
            self.put(cx, self.file.bytes.expose()).await?;
        }
        answered
    }

    /// Writes the configuration file and makes the load balancer reload it.
    async fn put(&self, cx: &RunContext, text: &[u8]) -> Result<(), OperationError> {
        let remote = cx.site.host(&self.route.host).await?;
        let new = pending_path(&self.path);
        let [mode, owner, group] = &self.file.rights();
        remote.write(&new, text, [mode, owner, group]).await?;

        let files = vars([
            ("route_balancer_file", json!(self.path)),
            ("route_balancer_new_file", json!(new)),
        ]);
        cx.step_file(STEP_FILE)
            .run(&remote.name, "balancer", files)
            .await?;

        // On this signal to its main process, each program reloads and keeps its connections.
        let (program, mounted_at, signal) = if self.path == FILES[0] {
            ("nginx", FILES[0], ProcessSignal::Hup)
        } else {
            (
                "haproxy",
                "/usr/local/etc/haproxy/haproxy.cfg",
                ProcessSignal::Usr2,
            )
        };
        let reader = ProcessSelector::Reader {
            program: program.to_owned(),
            file: self.path.clone(),
            mounted_at: mounted_at.to_owned(),
        };
        remote.select_processes(reader, Some(signal)).await?;
        Ok(remote.remove(&new).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn control_plane_hosts(all: &[u8]) -> Vec<BackendHost> {
        let backend = |n: &u8| BackendHost {
            name: format!("cp{n}"),
            addresses: vec![
                String::new(),
                format!("10.0.0.{n}"),
                String::new(),
                format!("fd00::{n}"),
                format!("1.1.1.{n}"),
                format!("cp{n}"),
            ],
        };
        all.iter().map(backend).collect()
    }

    fn names(all: &[u8]) -> BTreeSet<String> {
        all.iter().map(|n| format!("cp{n}")).collect()
    }

    #[test]
    fn backends_of_other_ports_stay_as_they_are() {
        let text = "backend api\n server cp1 10.0.0.1:6443\nbackend web\n server cp1 10.0.0.1:80\n";
        assert_eq!(
            rewrite_upstreams(text, &control_plane_hosts(&[1, 3]), &names(&[3])),
            Some(text.replace("cp1 10.0.0.1:6443", "cp3 10.0.0.3:6443"))
        );
    }

    #[test]
    fn a_backend_may_be_a_name_and_may_end_the_file() {
        let text = " server a cp1:6443\n server b cp2:6443";
        assert_eq!(
            rewrite_upstreams(text, &control_plane_hosts(&[1, 2, 3]), &names(&[2, 3])).as_deref(),
            Some(" server b cp2:6443\n server cp3 10.0.0.3:6443\n")
        );
    }

    #[test]
    fn balancers_follow_the_control_plane() {
        let nginx = "upstream kube_apiserver {\n  least_conn;\n  server 10.0.0.1:6443;\n  server 10.0.0.2:6443;\n}\n\
                     server {\n  listen 127.0.0.1:6443;\n  proxy_pass kube_apiserver;\n}\n";
        // In nginx the line ends with a semicolon, which is parsed as part of the port.
        let moved = rewrite_upstreams(nginx, &control_plane_hosts(&[1, 2, 12]), &names(&[1, 12]))
            .expect("a change");
        assert_eq!(moved, nginx.replace("10.0.0.2:", "10.0.0.12:"));

        assert_eq!(
            rewrite_upstreams(nginx, &control_plane_hosts(&[1, 2]), &names(&[1, 2])),
            None
        );
        assert_eq!(
            rewrite_upstreams(nginx, &control_plane_hosts(&[1, 2]), &names(&[])),
            None
        );
        assert_eq!(
            rewrite_upstreams(
                "server { listen 80; }",
                &control_plane_hosts(&[1]),
                &names(&[1])
            ),
            None
        );

        let public = "  server 1.1.1.1:6443;\n";
        assert_eq!(
            rewrite_upstreams(public, &control_plane_hosts(&[1, 3]), &names(&[3])).as_deref(),
            Some("  server 1.1.1.3:6443;\n")
        );
        assert_eq!(
            rewrite_upstreams(
                "server [fd00::1]:6443;\n",
                &control_plane_hosts(&[1, 3]),
                &names(&[3])
            )
            .as_deref(),
            Some("server [fd00::3]:6443;\n")
        );

        for name in ["cp1", "master1", "10.0.0.1"] {
            let haproxy = format!("backend api\n  server {name} 10.0.0.1:6443 check verify none\n");
            assert_eq!(
                rewrite_upstreams(&haproxy, &control_plane_hosts(&[1, 3]), &names(&[1, 3]))
                    .expect("a change"),
                format!("{haproxy}  server cp3 10.0.0.3:6443 check verify none\n")
            );
        }
    }
}
