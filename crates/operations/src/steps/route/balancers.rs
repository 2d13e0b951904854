//! The local balancers by which nodes reach the API servers (kubespray's nginx or haproxy): they follow the control plane. Otherwise
//! each control plane that moves takes a way from all workers, until none is left.

use super::STEP_FILE;
use crate::engine::step::StepDefinition;
use crate::engine::tagged_playbook::vars;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::engine::{groups, host_files};
use crate::facts::api_route::{NodeRoute, former_address};
use crate::facts::urls::{is_loopback, url_host};
use futures::future::join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::kube::PORT;
use kopsrun_cluster::machine::{ProcessSelector, ProcessSignal};
use kopsrun_journal::EventSink;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// <https://github.com/kubernetes-sigs/kubespray/tree/master/roles/kubernetes/node/templates/loadbalancer>
const FILES: &[&str] = &["/etc/nginx/nginx.conf", "/etc/haproxy/haproxy.cfg"];
/// How long a balancer may take until it answers with its new settings.
const ANSWERS: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct UpdateBalancers {
    pub(crate) cx: RunContext,
    /// A host that is none of the control plane when it is over, and one that has become one.
    pub(crate) without: Option<String>,
    pub(crate) with: Option<String>,
    /// A host that doesn't serve yet: its line is neither added nor removed.
    pub(crate) later: Option<String>,
    /// Addresses that a control-plane node had, and the inventory has no more.
    pub(crate) former: BTreeSet<String>,
}

/// A control plane as balancers may know it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BackendHost {
    name: String,
    /// One for each kind of address, then its name; empty: it has none of that kind.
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
    /// Which word the address is, its port, and of which kind it is.
    at: usize,
    port: &'a str,
    kind: usize,
    plane: &'a BackendHost,
}

/// New settings lie here until the balancer has reloaded them, so that a later run reloads it if this one is killed.
fn pending_path(path: &str) -> String {
    format!("{path}.kopsrun")
}

fn is_api_port(word: &str) -> bool {
    word.trim_end_matches(';').parse() == Ok(PORT)
}

impl<'a> ServerLine<'a> {
    fn read(line: &'a str, known: &'a [BackendHost]) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.first() != Some(&"server") {
            return None;
        }
        [1, 2].into_iter().find_map(|at| {
            let (address, port) = words.get(at)?.rsplit_once(':')?;
            let address = address.trim_matches(['[', ']']);
            // By name, other programs on the same hosts are meant as often.
            if address.parse::<IpAddr>().is_err() && !is_api_port(port) {
                return None;
            }
            let found = known.iter().find_map(|plane| {
                let kind = plane.addresses.iter().position(|own| own == address)?;
                Some((plane, kind))
            });
            let (plane, kind) = found.filter(|_| !address.is_empty())?;
            Some(Self {
                words: words.clone(),
                at,
                port,
                kind,
                plane,
            })
        })
    }

    /// The same line for another control plane, with the same kind of address where it has one. Never with a name: a balancer
    /// doesn't start if it can't resolve one.
    fn line_for_node(&self, plane: &BackendHost) -> Option<String> {
        let own = plane.addresses.get(self.kind);
        let mut addresses = own.into_iter().chain(&plane.addresses);
        let address = addresses.find(|address| address.parse::<IpAddr>().is_ok())?;
        let place = format!("{}:{}", url_host(address), self.port);
        let mut words = self.words.clone();
        words[self.at] = &place;
        if self.at == 2 {
            words[1] = &plane.name;
        }
        Some(words.join(" "))
    }
}

/// The settings with a server for each control plane of these names, made as the last one is; none: they have those already, or are
/// about something else. `known` are control planes that there are or were.
fn rewrite_upstreams(
    text: &str,
    known: &[BackendHost],
    wanted: &BTreeSet<String>,
) -> Option<String> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let mut servers: BTreeMap<usize, ServerLine<'_>> = (lines.iter().enumerate())
        .filter_map(|(index, line)| Some((index, ServerLine::read(line, known)?)))
        .collect();
    // The same hosts may be behind other ports too, for an ingress.
    if servers.values().any(|server| is_api_port(server.port)) {
        servers.retain(|_, server| is_api_port(server.port));
    }
    // The line of a host that is gone may be marked `backup` or `down`.
    let named = (servers.iter()).rfind(|(_, server)| !server.plane.name.is_empty());
    let (&last, model) = named.or(servers.last_key_value())?;
    let stays = |server: &ServerLine<'_>| wanted.contains(&server.plane.name);
    let is_there = |plane: &BackendHost| servers.values().any(|server| server.plane == plane);
    let new: Vec<String> = known
        .iter()
        .filter(|plane| wanted.contains(&plane.name) && !is_there(plane))
        .filter_map(|plane| model.line_for_node(plane))
        .collect();
    let mut made = String::new();
    for (index, line) in lines.iter().enumerate() {
        if servers.get(&index).is_none_or(stays) {
            made.push_str(line);
        }
        if index == last {
            let indent = &line[..line.len() - line.trim_start().len()];
            for line in &new {
                if !made.is_empty() && !made.ends_with('\n') {
                    made.push('\n');
                }
                made.extend([indent, line.as_str(), "\n"]);
            }
        }
    }
    let has_server = !new.is_empty() || servers.values().any(stays);
    (made != text && has_server).then_some(made)
}

impl UpdateBalancers {
    pub(crate) fn step(self) -> SharedStep {
        let (id, title) = match (&self.later, &self.without) {
            (Some(_), Some(host)) => (
                "balancers-before",
                format!("Remove {host} from the local load balancers"),
            ),
            _ => ("balancers", "Update the local load balancers".to_owned()),
        };
        StepDefinition::new(id, Self::check_balancers, Self::point)
            .title(title)
            .sentence("update the API server list of nginx or haproxy on each node that has one, one node at a time")
            .undo(Self::undo)
            .undo_only_if(|handover| !handover.follows_member())
            .bind_context(&Arc::new(self))
    }

    /// A member of etcd has moved, for good: the API server beside the old one may have ended with it.
    fn follows_member(&self) -> bool {
        let moved = self.with.as_ref().and(self.without.as_ref());
        moved.is_some_and(|old| crate::engine::groups::is_member(&self.cx.site, old))
    }

    async fn undo(&self) -> Result<String, StepFailure> {
        let before = Self {
            without: self.with.clone(),
            with: self.without.clone(),
            ..self.clone()
        };
        before.point().await?;
        Ok("previous API server list restored".to_owned())
    }

    /// Control planes that there are or were, and the names of those that there are in the end.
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
                    .filter(|own| !is_loopback(own))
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

    /// Balancers that are behind, and warnings.
    async fn outdated_balancers(&self) -> (Vec<OutdatedFile>, Vec<String>) {
        let (mut known, wanted) = self.control_plane_hosts();
        let mut hosts = wanted.clone();
        hosts.extend(groups::workers(&self.cx.site));
        hosts.retain(|host| Some(host) != self.without.as_ref());
        let look = hosts.iter().map(async |host| {
            let route = NodeRoute::read(self.cx.site.host(host).await?).await?;
            let pending = Vec::from_iter(FILES.iter().copied().map(pending_path));
            let paths = Vec::from_iter(
                pending
                    .iter()
                    .map(String::as_str)
                    .chain(FILES.iter().copied()),
            );
            let files = host_files::files(&route.remote, &paths).await?;
            Ok::<_, StepFailure>((route, files))
        });
        let (mut routes, mut files, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
        for (host, looked) in hosts.iter().zip(join_all(look).await) {
            match looked {
                Ok((route, own)) => {
                    routes.push(route);
                    files.push(own);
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
            // In the place of `ip`.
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

    async fn check_balancers(&self) -> Result<StepCheck, StepFailure> {
        let (behind, _) = self.outdated_balancers().await;
        let done = "no outdated API server list found";
        Ok(StepCheck::done_if(behind.is_empty(), done))
    }

    async fn point(&self) -> Result<(), StepFailure> {
        let (behind, warnings) = self.outdated_balancers().await;
        for text in warnings {
            self.cx.warn(None, text);
        }
        // One after the other: a mistake costs one node its way, and the others keep theirs.
        for outdated in behind {
            outdated.update(&self.cx).await?;
        }
        Ok(())
    }
}

impl OutdatedFile {
    async fn update(&self, cx: &RunContext) -> Result<(), StepFailure> {
        let worked = self.route.answers().await;
        self.put(cx, self.text.as_bytes()).await?;
        let host = &self.route.remote.name;
        let look = async || {
            Ok((!worked || self.route.answers().await)
                .then_some(())
                .ok_or_else(String::new))
        };
        let late = |_| {
            StepFailure::new(format!(
                "{host}: the kubelet can't reach an API server with the new {}, so the old file was restored",
                self.path
            ))
            .hint("check the load balancer's log")
        };
        let what = format!("the load balancer on {host}");
        let answered = cx
            .wait()
            .uninterruptible()
            .until(&what, (PAUSE, ANSWERS), look, late)
            .await;
        if answered.is_err() {
            self.put(cx, self.file.bytes.expose()).await?;
        }
        answered
    }

    /// New settings, which the balancer reads at once.
    async fn put(&self, cx: &RunContext, text: &[u8]) -> Result<(), StepFailure> {
        let (remote, new) = (&self.route.remote, pending_path(&self.path));
        let [mode, owner, group] = &self.file.rights();
        remote
            .write(&new, text, [mode, owner, group], false)
            .await?;
        let files = vars([
            ("route_balancer_file", json!(self.path)),
            ("route_balancer_new_file", json!(new)),
        ]);
        cx.step_file(STEP_FILE)
            .run(&remote.name, "balancer", files)
            .await?;
        // On this signal to their first process both read their settings, and keep their connections.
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
        let plane = |n: &u8| BackendHost {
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
        all.iter().map(plane).collect()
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
        // nginx ends the address with a semicolon, which is the port's.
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
