//! The members of etcd that API servers know: their flag `--etcd-servers` follows the member list, one API server at a time. All at once
//! would be an outage (<https://github.com/kubernetes-sigs/kubespray/issues/9696>).

use crate::engine::cluster_site::ClusterSite;
use crate::engine::step::StepDefinition;
use crate::engine::{RunContext, SharedStep, StepCheck, StepFailure};
use crate::engine::{groups, host_files};
use crate::facts::machine::read_machine;
use crate::facts::node::api;
use crate::facts::{control_plane, urls};
use crate::steps::reconfigure::{GateRule, Reconfigure};
use crate::wording::count_of;
use futures::future::join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::{ComponentKind, ComponentState, MachineModel};
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, RemoteHost};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const FLAG: &str = "--etcd-servers=";
/// In `--etcd-servers-overrides`, where semicolons part the servers of one resource.
const EVENTS: &str = "/events#";
/// On a host from the change of its list until its API server is ready. A later run must not pass over one that didn't come back.
const RESTART_DUE: &str = "/run/kopsrun-etcd-servers";
const SERVES: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct UpdateApiServers {
    pub(crate) cx: RunContext,
    pub(crate) etcd: Arc<EtcdCluster>,
    /// Where its members change too.
    pub(crate) events: Option<Arc<EtcdCluster>>,
    /// A host that is none of the control plane when it is over, and one that has become one.
    pub(crate) without: Option<String>,
    pub(crate) with: Option<String>,
    /// Otherwise a list that the operator has chosen on purpose stays as it is.
    pub(crate) has_new_address: bool,
}

/// Client URLs of the voters. An empty list is left as the API servers have it.
struct EtcdServers {
    main: BTreeSet<String>,
    events: BTreeSet<String>,
}

/// The text with the members that there are; none: it names them already, or only the member of its own host.
fn rewrite_etcd_servers(text: &str, members: &EtcdServers) -> Option<String> {
    let main = rewrite_list(text, (FLAG, ','), &members.main);
    rewrite_list(
        main.as_deref().unwrap_or(text),
        (EVENTS, ';'),
        &members.events,
    )
    .or(main)
}

fn rewrite_list(
    text: &str,
    (prefix, separator): (&str, char),
    members: &BTreeSet<String>,
) -> Option<String> {
    let at = text.find(prefix)? + prefix.len();
    let ends =
        |c: char| c != separator && (c.is_whitespace() || matches!(c, '"' | '\'' | '\\' | ','));
    let length = text[at..].find(ends).unwrap_or(text.len() - at);
    let now: BTreeSet<String> = text[at..at + length]
        .split(separator)
        .map(str::to_owned)
        .collect();
    let local = |url: &String| urls::is_local(url);
    if members.is_empty() || now == *members || now.iter().all(local) {
        return None;
    }
    let list: Vec<&str> = members.iter().map(String::as_str).collect();
    let list = list.join(",").replace(',', &separator.to_string());
    Some([&text[..at], &list, &text[at + length..]].concat())
}

async fn list_client_urls(etcd: &EtcdCluster) -> Result<BTreeSet<String>, StepFailure> {
    Ok(client_urls_of(etcd.members().await?.into_iter()))
}

fn client_urls_of(members: impl Iterator<Item = EtcdMember>) -> BTreeSet<String> {
    let voters = members.filter(|m| !m.learner && m.has_started());
    voters
        .filter_map(|m| m.client_urls.into_iter().next())
        .collect()
}

/// The list is meant to name all members, and doesn't. One with a load balancer or other names, or with only the host's own member, isn't.
fn misses_members(
    list: &BTreeSet<String>,
    members: &BTreeSet<String>,
    own: &BTreeSet<String>,
) -> bool {
    let is_own =
        |url: &String| urls::host_and_port(url).is_some_and(|(host, _)| own.contains(&host));
    list != members && !list.is_disjoint(members) && !list.iter().all(is_own)
}

fn is_outdated(
    site: &ClusterSite,
    host: &str,
    machine: &MachineModel,
    members: &BTreeSet<String>,
) -> bool {
    let own = site.addresses(host).for_etcd();
    misses_members(&control_plane::etcd_servers_of(machine), members, &own)
}

/// Those of `hosts` whose API server runs with other etcd members than these. One that can't be read is left out.
pub(crate) async fn find_outdated_hosts(
    site: &ClusterSite,
    view: &ClusterView,
    hosts: &[String],
) -> Vec<String> {
    let members = client_urls_of(view.members.iter().map(|seen| seen.member.clone()));
    let each = hosts.iter().map(async |host| {
        let machine = read_machine(&site.host(host).await.ok()?).await.ok()?;
        is_outdated(site, host, &machine, &members).then(|| host.clone())
    });
    join_all(each).await.into_iter().flatten().collect()
}

/// A file of an API server as it should be.
struct ApiServerEdit {
    remote: RemoteHost,
    path: String,
    content: HostFile,
    text: String,
    server: ComponentState,
}

/// The arguments with which API servers run now, a line each.
fn list_arguments(machine: &MachineModel) -> String {
    let servers = machine.instances(ComponentKind::ApiServer);
    let running = servers.filter_map(|one| one.process.as_ref());
    running
        .map(|process| process.argv.join(" ") + "\n")
        .collect()
}

/// An API server runs that was started when the members were others.
fn is_behind(running: &str, members: &EtcdServers) -> bool {
    running
        .lines()
        .any(|line| rewrite_etcd_servers(line, members).is_some())
}

impl UpdateApiServers {
    pub(crate) fn step(self) -> SharedStep {
        StepDefinition::new("etcd-servers", Self::check_servers, Self::point)
            .title("Update --etcd-servers on the API servers")
            .sentence("set --etcd-servers to the current members and restart one API server at a time, waiting until each is ready")
            .bind_context(&Arc::new(self))
    }

    fn control_plane_hosts(&self) -> Vec<String> {
        let mut all = groups::control_plane_hosts(&self.cx.site);
        if let Some(with) = self.with.as_ref().filter(|host| !all.contains(host)) {
            all.push(with.clone());
        }
        all.retain(|host| Some(host) != self.without.as_ref());
        all
    }

    async fn members(&self) -> Result<EtcdServers, StepFailure> {
        Ok(EtcdServers {
            main: list_client_urls(&self.etcd).await?,
            events: match &self.events {
                Some(events) => list_client_urls(events).await?,
                None => BTreeSet::new(),
            },
        })
    }

    /// The file of this host that names others, or with which its API server has yet to start.
    async fn outdated_file(
        &self,
        host: &str,
        members: &EtcdServers,
    ) -> Result<Option<ApiServerEdit>, StepFailure> {
        let remote = self.cx.site.host(host).await?;
        let machine = read_machine(&remote).await?;
        let Some(server) = machine
            .component(ComponentKind::ApiServer)
            .filter(|one| one.is_in_use())
        else {
            return Ok(None);
        };
        let is_due = remote.stat(RESTART_DUE).await?.is_some();
        let may_rewrite =
            self.has_new_address || is_outdated(&self.cx.site, host, &machine, &members.main);
        // A later file overrides an earlier one.
        let Some((path, text)) = server.files.iter().rfind(|(_, text)| text.contains(FLAG)) else {
            return Ok(None);
        };
        let is_old = is_due || may_rewrite && is_behind(&list_arguments(&machine), members);
        let rewritten = rewrite_etcd_servers(text, members).filter(|_| may_rewrite);
        let Some(text) = rewritten.or(is_old.then(|| text.clone())) else {
            return Ok(None);
        };
        let content = host_files::files(&remote, &[path]).await?.remove(path);
        Ok(content.map(|content| ApiServerEdit {
            remote,
            path: path.clone(),
            content,
            text,
            server: server.clone(),
        }))
    }

    async fn check_servers(&self) -> Result<StepCheck, StepFailure> {
        let members = self.members().await?;
        for host in self.control_plane_hosts() {
            // An unreachable host is skipped.
            if let Ok(Some(_)) = self.outdated_file(&host, &members).await {
                return Ok(StepCheck::Needed);
            }
        }
        Ok(StepCheck::Done(format!(
            "up to date ({})",
            count_of(members.main.len(), "member")
        )))
    }

    async fn point(&self) -> Result<(), StepFailure> {
        let members = self.members().await?;
        for host in self.control_plane_hosts() {
            let Ok(Some(ApiServerEdit {
                remote,
                path,
                content,
                text,
                server,
            })) = self.outdated_file(&host, &members).await
            else {
                continue;
            };
            let reconfigure = Reconfigure {
                restarts: vec![ComponentKind::ApiServer],
                gate: GateRule::Repair,
                limit: SERVES,
                ..Reconfigure::new(&self.cx, &host)
            };
            let change = async {
                remote
                    .write(RESTART_DUE, b"", ["0644", "0", "0"], false)
                    .await?;
                let [mode, owner, group] = &content.rights();
                remote
                    .write(&path, text.as_bytes(), [mode, owner, group], false)
                    .await?;
                Ok(vec![server])
            };
            reconfigure.run(change).await?;
            self.verify_server(&remote, &members).await?;
            remote.remove(RESTART_DUE).await?;
        }
        Ok(())
    }

    /// It has the new list and is ready, also if it wasn't before.
    async fn verify_server(
        &self,
        remote: &RemoteHost,
        members: &EtcdServers,
    ) -> Result<(), StepFailure> {
        let look = async || {
            let running = list_arguments(&read_machine(remote).await?);
            if running.trim().is_empty() || is_behind(&running, members) {
                return Ok(Err("it doesn't run with the new --etcd-servers".to_owned()));
            }
            Ok(api::readiness(&self.cx.site, &remote.name).await)
        };
        let late = |why| {
            StepFailure::new(format!(
                "the API server on {} isn't back after {} s: {why}",
                remote.name,
                SERVES.as_secs()
            ))
            .hint("read the logs on that host: journalctl -u kubelet -u kube-apiserver")
        };
        self.cx
            .wait()
            .until(
                &format!("the API server on {} to restart", remote.name),
                (PAUSE, SERVES),
                look,
                late,
            )
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_was_chosen_on_purpose_misses_no_member() {
        let urls = |hosts: &str| {
            BTreeSet::from_iter(hosts.split(' ').map(|host| format!("https://{host}:2379")))
        };
        let misses = |list| misses_members(&urls(list), &urls("a b c"), &["a".to_owned()].into());
        assert_eq!(["a b", "b", "a b c d"].map(misses), [true; 3]);
        assert_eq!(
            ["c b a", "a", "balancer", "127.0.0.1"].map(misses),
            [false; 4]
        );
    }

    #[test]
    fn api_servers_follow_the_member_list() {
        let list = |all: &[u8], port: u16| {
            all.iter()
                .map(|n| format!("https://10.0.0.{n}:{port}"))
                .collect()
        };
        let urls = |all: &[u8]| EtcdServers {
            main: list(all, 2379),
            events: list(all, 2383),
        };
        let unit =
            "ExecStart=/x --etcd-servers=https://10.0.0.1:2379,https://10.0.0.2:2379 --v=2\n";
        let now = rewrite_etcd_servers(unit, &urls(&[1, 3])).expect("a change");
        assert_eq!(now, unit.replace("10.0.0.2", "10.0.0.3"));
        assert_eq!(rewrite_etcd_servers(unit, &urls(&[1, 2])), None);
        let overrides = "--etcd-servers-overrides=/events#https://10.0.0.1:2383;https://10.0.0.2:2383,/leases#https://10.0.0.7:2379";
        let both = format!("{unit}{overrides}");
        let now = rewrite_etcd_servers(&both, &urls(&[1, 3])).expect("a change");
        assert_eq!(now, both.replace("10.0.0.2", "10.0.0.3"));
        let manifest = "    - --etcd-servers=https://127.0.0.1:2379\n";
        assert_eq!(
            rewrite_etcd_servers(manifest, &urls(&[1, 2])),
            None,
            "its own member is enough for it"
        );
        assert_eq!(rewrite_etcd_servers("no flag", &urls(&[1])), None);
        assert_eq!(rewrite_etcd_servers(unit, &urls(&[])), None);
    }
}
