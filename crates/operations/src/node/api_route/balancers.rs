//! The local balancers by which nodes reach the API servers (kubespray's nginx or haproxy): they follow the control plane. Otherwise
//! each control plane that moves takes a way from all workers, until none is left.

use crate::certs::list_certs;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::step::StepDefinition;
use crate::engine::{OperationStep, StepCheck, StepFailure};
use crate::node;
use futures::future::join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_journal::{EventSink, MessageLevel, RecordedRun, RunEvent};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// <https://github.com/kubernetes-sigs/kubespray/tree/master/roles/kubernetes/node/templates/loadbalancer>
const FILES: &[&str] = &["/etc/nginx/nginx.conf", "/etc/haproxy/haproxy.cfg"];
/// Variables of the inventory by which balancers may know a host, as kubespray chooses them.
pub(super) const KINDS: [&str; 5] = ["access_ip", "ip", "access_ip6", "ip6", "ansible_host"];
/// Gives `$file` the content of `$new`. It stays the same file, because a pod may have it and not its directory. Both balancers read their
/// settings anew on a signal to their first process, and keep the connections that they have. Of those in containers only the ones
/// that read this very file are meant.
const RELOAD: &str = r#"cat "$new" >"$file" && rm "$new" || exit 1
text=$(cat "$file")
for c in /proc/[0-9]*/comm; do n=; read -r n 2>/dev/null <"$c"; p=${c%/comm}
case $n in
nginx) signal=HUP; at=$file;;
haproxy) signal=USR2; at=/usr/local/etc/haproxy/haproxy.cfg;;
*) continue;; esac
parent=$(sed 's/.*) //' "$p/stat" | cut -d' ' -f2); [ "$(cat "/proc/$parent/comm")" != "$n" ] || continue
[ "$(cat "$p/root$at")" = "$text" ] || [ "$(cat "$p/root$file")" = "$text" ] || continue
kill -$signal "${p#/proc/}"; done 2>/dev/null; exit 0"#;
/// How long a balancer may take until it answers with its new settings.
const ANSWERS: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct UpdateBalancers {
    pub(crate) site: ClusterSite,
    pub(crate) run: Arc<RecordedRun>,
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
    /// One for each of `KINDS`; empty: it has none of that kind.
    addresses: [String; KINDS.len()],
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

impl<'a> ServerLine<'a> {
    fn read(line: &'a str, known: &'a [BackendHost]) -> Option<Self> {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.first() != Some(&"server") {
            return None;
        }
        [1, 2].into_iter().find_map(|at| {
            let (address, port) = words.get(at)?.rsplit_once(':')?;
            let address = address.trim_matches(['[', ']']);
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

    /// The same line for another control plane, with the same kind of address where it has one.
    fn line_for_node(&self, plane: &BackendHost) -> Option<String> {
        let own = &plane.addresses[self.kind];
        let mut addresses = [own].into_iter().chain(&plane.addresses);
        let address = addresses.find(|address| !address.is_empty())?;
        let place = match address.contains(':') {
            true => format!("[{address}]:{}", self.port),
            false => format!("{address}:{}", self.port),
        };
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
    let lines: Vec<(&str, Option<ServerLine<'_>>)> = text
        .split_inclusive('\n')
        .map(|line| (line, ServerLine::read(line, known)))
        .collect();
    let servers = || lines.iter().filter_map(|(_, server)| server.as_ref());
    let model = servers().next_back()?;
    let mut made = String::new();
    for (line, server) in &lines {
        if server
            .as_ref()
            .is_none_or(|server| wanted.contains(&server.plane.name))
        {
            made.push_str(line);
        }
        if !server
            .as_ref()
            .is_some_and(|server| std::ptr::eq(server, model))
        {
            continue;
        }
        let before = &line[..line.len() - line.trim_start().len()];
        let is_there = |plane: &&BackendHost| servers().any(|server| server.plane == *plane);
        let new = known
            .iter()
            .filter(|plane| wanted.contains(&plane.name) && !is_there(plane));
        for line in new.filter_map(|plane| model.line_for_node(plane)) {
            made.push_str(&format!("{before}{line}\n"));
        }
    }
    let left = made
        .lines()
        .any(|line| ServerLine::read(line, known).is_some());
    (made != text && left).then_some(made)
}

impl UpdateBalancers {
    pub(crate) fn step(self) -> Box<dyn OperationStep> {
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
            .undo_only_if(|work| !work.follows_member())
            .bind_context(&Arc::new(self))
    }

    /// A member of etcd has moved, for good: the API server beside the old one may have ended with it.
    fn follows_member(&self) -> bool {
        let moved = self.with.as_ref().and(self.without.as_ref());
        moved.is_some_and(|old| crate::etcd::is_member(&self.site, old))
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
    fn planes(&self) -> (Vec<BackendHost>, BTreeSet<String>) {
        let mut hosts: BTreeSet<String> = node::planes(&self.site).into_iter().collect();
        hosts.extend(self.with.iter().chain(&self.without).cloned());
        hosts.retain(|host| Some(host) != self.later.as_ref());
        let address = |host: &String, kind: &str| {
            let told = (self.site.variable)(host, kind);
            let told = told.filter(|text| text.parse::<std::net::IpAddr>().is_ok());
            told.unwrap_or_default()
        };
        let known = hosts.iter().map(|host| BackendHost {
            name: host.clone(),
            addresses: KINDS.map(|kind| address(host, kind)),
        });
        let former = self.former.iter().map(|address| BackendHost {
            name: String::new(),
            addresses: KINDS.map(|kind| {
                if kind == "ip" {
                    address.clone()
                } else {
                    String::new()
                }
            }),
        });
        let known = known.chain(former).collect();
        hosts.retain(|host| Some(host) != self.without.as_ref());
        (known, hosts)
    }

    /// Hosts whose balancer is behind, with the file as it should be; and those that can't be asked.
    async fn outdated_balancers(
        &self,
    ) -> (Vec<(RemoteHost, String, HostFile, String)>, Vec<String>) {
        let (known, wanted) = self.planes();
        let mut hosts = node::workers(&self.site);
        hosts.extend(wanted.iter().cloned());
        hosts.sort();
        hosts.dedup();
        hosts.retain(|host| Some(host) != self.without.as_ref());
        let look = hosts.iter().map(async |host| {
            let remote = self.site.host(host).await.map_err(StepFailure::from)?;
            let files = list_certs::files(&remote, FILES).await?;
            let changed = files.into_iter().filter_map(|(path, content)| {
                let text = String::from_utf8_lossy(content.bytes.expose()).into_owned();
                let text = rewrite_upstreams(&text, &known, &wanted)?;
                Some((remote.clone(), path, content, text))
            });
            Ok::<_, StepFailure>(changed.collect::<Vec<_>>())
        });
        let (mut behind, mut closed) = (Vec::new(), Vec::new());
        for (host, looked) in hosts.iter().zip(join_all(look).await) {
            match looked {
                Ok(files) => behind.extend(files),
                Err(why) => closed.push(format!("{host}: {}", why.message)),
            }
        }
        (behind, closed)
    }

    async fn check_balancers(&self) -> Result<StepCheck, StepFailure> {
        let (behind, _) = self.outdated_balancers().await;
        Ok(match behind.is_empty() {
            true => StepCheck::Done("no outdated API server list found".to_owned()),
            false => StepCheck::Needed,
        })
    }

    async fn point(&self) -> Result<(), StepFailure> {
        let (behind, closed) = self.outdated_balancers().await;
        for why in closed {
            self.run.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: format!("a local load balancer can't be checked and may be outdated: {why}"),
                host: None,
            });
        }
        // One after the other: a mistake costs one node its way, and the others keep theirs.
        for (remote, path, content, text) in behind {
            let before = answers(&remote).await?;
            put(&remote, &path, &content, text.as_bytes()).await?;
            let begin = Instant::now();
            while before && !answers(&remote).await? {
                if begin.elapsed() > ANSWERS {
                    put(&remote, &path, &content, content.bytes.expose()).await?;
                    return Err(StepFailure::new(format!(
                        "{}: the kubelet can't reach an API server with the new {path}, so the old file was restored",
                        remote.name
                    ))
                    .hint("check the load balancer's log"));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}

/// New settings, which the balancer reads at once.
async fn put(
    remote: &RemoteHost,
    path: &str,
    like: &HostFile,
    text: &[u8],
) -> Result<(), StepFailure> {
    let new = format!("{path}.kopsrun");
    let [mode, owner, group] = &like.rights();
    remote
        .write(&new, text, [mode, owner, group], false)
        .await?;
    let script = format!("file={}; new={}; {RELOAD}", quote(path), quote(&new));
    Ok(remote.script(&script).await.map(drop)?)
}

/// Whether an API server answers where the kubelet of this host asks.
async fn answers(remote: &RemoteHost) -> Result<bool, StepFailure> {
    Ok(super::NodeRoute::read(remote.clone())
        .await?
        .answers()
        .await)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planes(all: &[u8]) -> Vec<BackendHost> {
        let plane = |n: &u8| BackendHost {
            name: format!("cp{n}"),
            addresses: [
                String::new(),
                format!("10.0.0.{n}"),
                String::new(),
                format!("fd00::{n}"),
                format!("1.1.1.{n}"),
            ],
        };
        all.iter().map(plane).collect()
    }

    fn names(all: &[u8]) -> BTreeSet<String> {
        all.iter().map(|n| format!("cp{n}")).collect()
    }

    #[test]
    fn balancers_follow_the_control_plane() {
        let nginx = "upstream kube_apiserver {\n  least_conn;\n  server 10.0.0.1:6443;\n  server 10.0.0.2:6443;\n}\n\
                     server {\n  listen 127.0.0.1:6443;\n  proxy_pass kube_apiserver;\n}\n";
        // nginx ends the address with a semicolon, which is the port's.
        let moved =
            rewrite_upstreams(nginx, &planes(&[1, 2, 12]), &names(&[1, 12])).expect("a change");
        assert_eq!(moved, nginx.replace("10.0.0.2:", "10.0.0.12:"));
        assert_eq!(
            rewrite_upstreams(nginx, &planes(&[1, 2]), &names(&[1, 2])),
            None
        );
        assert_eq!(
            rewrite_upstreams(nginx, &planes(&[1, 2]), &names(&[])),
            None
        );
        assert_eq!(
            rewrite_upstreams("server { listen 80; }", &planes(&[1]), &names(&[1])),
            None
        );
        let public = "  server 1.1.1.1:6443;\n";
        assert_eq!(
            rewrite_upstreams(public, &planes(&[1, 3]), &names(&[3])).as_deref(),
            Some("  server 1.1.1.3:6443;\n")
        );
        assert_eq!(
            rewrite_upstreams("server [fd00::1]:6443;\n", &planes(&[1, 3]), &names(&[3]))
                .as_deref(),
            Some("server [fd00::3]:6443;\n")
        );
        for name in ["cp1", "master1", "10.0.0.1"] {
            let haproxy = format!("backend api\n  server {name} 10.0.0.1:6443 check verify none\n");
            assert_eq!(
                rewrite_upstreams(&haproxy, &planes(&[1, 3]), &names(&[1, 3])).expect("a change"),
                format!("{haproxy}  server cp3 10.0.0.3:6443 check verify none\n")
            );
        }
    }
}
