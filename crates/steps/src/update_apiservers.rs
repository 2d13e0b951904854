//! Updates the API servers' flag `--etcd-servers` to the current etcd members, one API server at a
//! time. Updating all at once would cause an outage
//! (<https://github.com/kubernetes-sigs/kubespray/issues/9696>).

use crate::reconfigure::replace_files::{FileReplacement, RestartCourse};
use crate::supervise;
use kopsrun_cluster::machine::layout::API_SERVER_MANIFEST_ASIDE;
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::{ClusterView, EtcdCluster, EtcdMember, RemoteHost};
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::connections::RunConnections;
use kopsrun_facts::machine::read_machine;
use kopsrun_facts::node::api;
use kopsrun_facts::restart_mark::RestartMark;
use kopsrun_facts::{control_plane, urls};
use kopsrun_journal::EventSink;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult};
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::wording::{count_of, list_some};
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use kopsrun_step_engine::{groups, host_files};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const FLAG: &str = "--etcd-servers=";
/// The prefix of the servers for events in `--etcd-servers-overrides`. Semicolons separate them.
const EVENTS: &str = "/events#";
const READY_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct UpdateApiServers {
    pub cx: RunContext,

    /// The host that is no longer a control-plane node afterwards.
    pub without: Option<String>,
    /// The host that has become a control-plane node.
    pub with: Option<String>,
    /// True if the members' addresses have changed. If false, a list that the operator has chosen
    /// on purpose stays as it is.
    pub has_new_address: bool,
    /// False if the list for the etcd for events stays as it is, even if the cluster has that etcd.
    pub has_events_etcd: bool,
}

/// The client URLs of the voters. For an empty set, the API servers keep the list that they have.
#[derive(Clone)]
struct EtcdServers {
    main: BTreeSet<String>,
    events: BTreeSet<String>,
}

impl EtcdServers {
    /// Returns the lists with which the machine's API server runs.
    fn from_machine(machine: &MachineModel) -> Self {
        Self {
            main: control_plane::etcd_servers_of(machine),
            events: parse_events_list(&list_arguments(machine)),
        }
    }

    /// Keeps only the lists that an API server has in an outdated form. `own` has the addresses of
    /// its host.
    fn select_outdated(&self, running: &Self, own: &BTreeSet<String>) -> Self {
        let select = |list: &BTreeSet<String>, members: &BTreeSet<String>| {
            if misses_members(list, members, own) {
                members.clone()
            } else {
                BTreeSet::new()
            }
        };
        Self {
            main: select(&running.main, &self.main),
            events: select(&running.events, &self.events),
        }
    }
}

/// Returns the place of the list of URLs after `prefix`, or `None` if the text has none.
fn find_list(text: &str, prefix: &str, separator: char) -> Option<Range<usize>> {
    let at = text.find(prefix)? + prefix.len();
    let ends =
        |c: char| c != separator && (c.is_whitespace() || matches!(c, '"' | '\'' | '\\' | ','));
    let length = text[at..].find(ends).unwrap_or(text.len() - at);
    Some(at..at + length)
}

fn parse_events_list(arguments: &str) -> BTreeSet<String> {
    let Some(place) = find_list(arguments, EVENTS, ';') else {
        return BTreeSet::new();
    };
    arguments[place].split(';').map(str::to_owned).collect()
}

/// Returns the text with the current members. Returns `None` if the text lists them already, or
/// lists only the member on its own host.
fn rewrite_etcd_servers(text: &str, members: &EtcdServers) -> Option<String> {
    let main = rewrite_list(text, FLAG, ',', &members.main);
    rewrite_list(
        main.as_deref().unwrap_or(text),
        EVENTS,
        ';',
        &members.events,
    )
    .or(main)
}

/// Replaces the list of URLs after `prefix` by `members`. Returns `None` if there is nothing to do.
fn rewrite_list(
    text: &str,
    prefix: &str,
    separator: char,
    members: &BTreeSet<String>,
) -> Option<String> {
    let place = find_list(text, prefix, separator)?;
    let now: BTreeSet<String> = text[place.clone()]
        .split(separator)
        .map(str::to_owned)
        .collect();

    let local = |url: &String| urls::is_local(url);
    if members.is_empty() || now == *members || now.iter().all(local) {
        return None;
    }

    let list: Vec<&str> = members.iter().map(String::as_str).collect();
    let list = list.join(",").replace(',', &separator.to_string());
    Some([&text[..place.start], &list, &text[place.end..]].concat())
}

/// Returns the text with the URLs `members`, if its list has only servers at `former` addresses.
fn redirect_list(
    text: &str,
    former: &BTreeSet<String>,
    members: &BTreeSet<String>,
) -> Option<String> {
    let is_former =
        |url: &str| urls::host_and_port(url).is_some_and(|(host, _)| former.contains(&host));
    let place = find_list(text, FLAG, ',')?;
    if !text[place].split(',').all(is_former) {
        return None;
    }
    rewrite_list(text, FLAG, ',', members)
}

/// Gives the URLs `members` to an API server that a restore has stopped, if it knows etcd only at
/// the `former` addresses. A list with a load balancer stays.
pub async fn redirect_stopped_server(
    cx: &RunContext,
    remote: &RemoteHost,
    former: &BTreeSet<String>,
    members: &BTreeSet<String>,
) -> Result<(), OperationError> {
    let machine = read_machine(remote).await?;
    let server = machine.component(ComponentKind::ApiServer);
    let mut paths = vec![API_SERVER_MANIFEST_ASIDE];
    if let Some(server) = server {
        paths.extend(server.files.iter().map(|(path, _)| path.as_str()));
    }
    paths.dedup();

    let mut updates = Vec::new();
    for (path, file) in host_files::files(remote, &paths).await? {
        let text = String::from_utf8_lossy(file.bytes.expose());
        if let Some(text) = redirect_list(&text, former, members) {
            updates.push(FileUpdate::new(&path, Some(&file), Some(text.as_bytes())));
        }
    }
    if updates.is_empty() && !RestartMark::EtcdServers.is_set(remote).await? {
        return Ok(());
    }

    let replacement = FileReplacement {
        course: RestartCourse::ClusterDown,
        ..FileReplacement::new(cx, remote, RestartMark::EtcdServers)
    };
    let reload = async {
        if server.is_some_and(|server| !server.is_pod()) {
            supervise::reload_units(cx, &remote.name).await?;
        }
        Ok::<_, OperationError>(())
    };
    // No reader is named, because the restore starts the API server.
    Box::pin(replacement.run_with_finish(&updates, BTreeSet::new(), reload)).await
}

async fn list_client_urls(etcd: &EtcdCluster) -> Result<BTreeSet<String>, OperationError> {
    Ok(client_urls_of(etcd.members().await?.into_iter()))
}

fn client_urls_of(members: impl Iterator<Item = EtcdMember>) -> BTreeSet<String> {
    let voters = members.filter(|m| !m.learner && m.has_started());
    voters
        .filter_map(|m| m.client_urls.into_iter().next())
        .collect()
}

/// Returns true if `list` is meant to name all members, but differs from them. A list with a load
/// balancer, with other names, or with only the host's own member is not meant to.
fn misses_members(
    list: &BTreeSet<String>,
    members: &BTreeSet<String>,
    own: &BTreeSet<String>,
) -> bool {
    let is_own =
        |url: &String| urls::host_and_port(url).is_some_and(|(host, _)| own.contains(&host));
    list != members && !list.is_disjoint(members) && !list.iter().all(is_own)
}

fn lacks_members(
    site: &ClusterSite,
    host: &str,
    list: &BTreeSet<String>,
    view: &ClusterView,
) -> bool {
    let members = client_urls_of(view.members.iter().map(|seen| seen.member.clone()));
    misses_members(list, &members, &site.addresses(host).for_etcd())
}

/// Returns true if the host's API server runs with other etcd members than those in `view`.
///
/// # Errors
/// The host can't be read. It must then not be reported as up to date.
pub fn is_outdated(
    site: &ClusterSite,
    view: &ClusterView,
    host: ClusterHost<'_>,
) -> PlanResult<bool> {
    let list = control_plane::etcd_servers_of(host.machine()?);
    Ok(lacks_members(site, host.name, &list, view))
}

/// Like [`is_outdated`], for the list for events. Without a quorum, the members of that etcd are not
/// certain, so the result is false.
pub fn has_outdated_events_list(
    site: &ClusterSite,
    host: &str,
    state: &ClusterState,
) -> PlanResult<bool> {
    let list = EtcdServers::from_machine(state.host(host).machine()?).events;
    if list.is_empty() {
        return Ok(false);
    }
    let view = state.events_etcd()?;
    Ok(view.is_some_and(|view| !view.stale && lacks_members(site, host, &list, view)))
}

/// Returns the result of the step when it has no more API server to update. `left_out` are the hosts
/// about which that says nothing.
fn describe_result(members: usize, left_out: &[String]) -> String {
    let members = count_of(members, "member");
    if left_out.is_empty() {
        return format!("up to date ({members})");
    }
    format!(
        "NOT verified on {}; any other API server is up to date ({members})",
        list_some(left_out)
    )
}

/// A configuration file of an API server, with the text that it should have.
struct ApiServerEdit {
    remote: RemoteHost,
    update: FileUpdate,
    /// The lists that this API server must get.
    lists: EtcdServers,
}

/// Returns the arguments of the running API servers, one line for each.
fn list_arguments(machine: &MachineModel) -> String {
    let servers = machine.instances(ComponentKind::ApiServer);
    let running = servers.filter_map(|server| server.process.as_ref());
    running
        .map(|process| process.argv.join(" ") + "\n")
        .collect()
}

/// Returns true if a running API server was started with an outdated member list.
fn is_behind(running: &str, members: &EtcdServers) -> bool {
    running
        .lines()
        .any(|line| rewrite_etcd_servers(line, members).is_some())
}

impl UpdateApiServers {
    pub fn step(self) -> SharedStep {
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

    async fn members(&self) -> Result<EtcdServers, OperationError> {
        let main = list_client_urls(self.cx.etcd().await?).await?;
        let mut events = BTreeSet::new();
        if self.has_events_etcd
            && let Some(etcd) = self.cx.events_etcd().await?
        {
            events = list_client_urls(etcd).await?;
        }
        Ok(EtcdServers { main, events })
    }

    /// Returns the edit for this host if its file lists other members, or if its API server has not
    /// yet restarted with that file. Returns `None` otherwise.
    ///
    /// # Errors
    /// The host can't be read, or its API server has an outdated list from an unknown file.
    async fn outdated_file(
        &self,
        host: &str,
        members: &EtcdServers,
    ) -> Result<Option<ApiServerEdit>, OperationError> {
        let remote = self.cx.site.host(host).await?;
        let machine = read_machine(&remote).await?;
        let Some(server) = machine
            .component(ComponentKind::ApiServer)
            .filter(|server| server.is_in_use())
        else {
            return Ok(None);
        };

        let is_due = RestartMark::EtcdServers.is_set(&remote).await?;
        let lists = if self.has_new_address {
            members.clone()
        } else {
            let own = self.cx.site.addresses(host).for_etcd();
            members.select_outdated(&EtcdServers::from_machine(&machine), &own)
        };
        let runs_old_list = is_behind(&list_arguments(&machine), &lists);

        // A later file overrides an earlier one.
        let Some((path, text)) = server.files.iter().rfind(|(_, text)| text.contains(FLAG)) else {
            if runs_old_list {
                return Err(OperationError::new("no known file has the outdated flag"));
            }
            return Ok(None);
        };

        let is_old = is_due || runs_old_list;
        let rewritten = rewrite_etcd_servers(text, &lists);
        let Some(text) = rewritten.or(is_old.then(|| text.clone())) else {
            return Ok(None);
        };

        let content = host_files::files(&remote, &[path]).await?.remove(path);
        let content =
            content.ok_or_else(|| OperationError::new(format!("{path} can't be read")))?;
        let update = FileUpdate::new(path, Some(&content), Some(text.as_bytes()));
        Ok(Some(ApiServerEdit {
            remote,
            update,
            lists,
        }))
    }

    /// Reports the hosts that can't be read, but doesn't fail for them: a dead control-plane node
    /// must not stop the replacement of another one.
    async fn check_servers(&self) -> Result<StepCheck, OperationError> {
        let members = self.members().await?;
        let mut failures = Vec::new();
        for host in self.control_plane_hosts() {
            match self.outdated_file(&host, &members).await {
                Ok(Some(_)) => return Ok(StepCheck::Needed),
                Ok(None) => {}
                Err(why) => failures.push((host, why)),
            }
        }

        let mut left_out = Vec::new();
        for (host, why) in failures {
            let text = format!(
                "--etcd-servers of its API server may be outdated: {why}; check it later: kopsrun doctor"
            );
            self.cx.warn(Some(&host), text);
            left_out.push(host);
        }
        Ok(StepCheck::Done(describe_result(
            members.main.len(),
            &left_out,
        )))
    }

    async fn point(&self) -> Result<(), OperationError> {
        let members = self.members().await?;
        for host in self.control_plane_hosts() {
            // The check that follows this step reports a host that can't be read.
            let Ok(Some(edit)) = self.outdated_file(&host, &members).await else {
                continue;
            };

            let replacement = FileReplacement {
                course: RestartCourse::Repair,
                ..FileReplacement::new(&self.cx, &edit.remote, RestartMark::EtcdServers)
            };
            let readers = BTreeSet::from([ComponentKind::ApiServer]);
            // The mark stays until the API server is ready, so a later run doesn't skip one that
            // didn't come back.
            let verify = self.verify_server(&edit.remote, &edit.lists);
            replacement
                .run_with_finish(&[edit.update], readers, verify)
                .await?;
        }
        Ok(())
    }

    /// Waits until the API server runs with the new list and is ready, even if it wasn't before.
    async fn verify_server(
        &self,
        remote: &RemoteHost,
        members: &EtcdServers,
    ) -> Result<(), OperationError> {
        let probe = async || {
            let running = list_arguments(&read_machine(remote).await?);
            if running.trim().is_empty() || is_behind(&running, members) {
                return Ok(Err("it doesn't run with the new --etcd-servers".to_owned()));
            }
            Ok(api::readiness(&self.cx.site, &remote.name).await)
        };

        let on_timeout = |why| {
            OperationError::new(format!(
                "the API server on {} isn't back after {} s: {why}",
                remote.name,
                READY_LIMIT.as_secs()
            ))
            .hint("read the logs on that host: journalctl -u kubelet -u kube-apiserver")
        };
        self.cx
            .wait()
            .until(
                &format!("the API server on {} to restart", remote.name),
                PAUSE,
                READY_LIMIT,
                probe,
                on_timeout,
            )
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_was_chosen_on_purpose_misses_no_member() {
        let urls = |hosts: &str| -> BTreeSet<String> {
            hosts
                .split(' ')
                .map(|host| format!("https://{host}:2379"))
                .collect()
        };
        let misses = |list| misses_members(&urls(list), &urls("a b c"), &["a".to_owned()].into());
        assert_eq!(["a b", "b", "a b c d"].map(misses), [true; 3]);
        assert_eq!(
            ["c b a", "a", "balancer", "127.0.0.1"].map(misses),
            [false; 4]
        );
    }

    #[test]
    fn the_list_for_events_is_repaired_and_a_load_balancer_is_kept() {
        let arguments =
            "--etcd-servers=https://lb:2379 --etcd-servers-overrides=/events#https://b:2383 --v=2";
        let running = EtcdServers {
            main: ["https://lb:2379".to_owned()].into(),
            events: parse_events_list(arguments),
        };
        let members = EtcdServers {
            main: ["https://b:2379", "https://c:2379"]
                .map(str::to_owned)
                .into(),
            events: ["https://b:2383", "https://c:2383"]
                .map(str::to_owned)
                .into(),
        };

        let lists = members.select_outdated(&running, &BTreeSet::new());

        let expected = arguments.replace("b:2383", "b:2383;https://c:2383");
        assert_eq!(rewrite_etcd_servers(arguments, &lists), Some(expected));
    }

    #[test]
    fn only_a_list_of_former_addresses_is_redirected() {
        let former: BTreeSet<String> = ["a", "b"].map(str::to_owned).into();
        let members: BTreeSet<String> = ["https://c:2379".to_owned()].into();
        let redirect = |list: &str| redirect_list(&format!("{FLAG}{list}"), &former, &members);
        let expected = format!("{FLAG}https://c:2379");
        assert_eq!(redirect("https://a:2379,https://b:2379"), Some(expected));
        assert_eq!(redirect("https://balancer:2379"), None);
    }

    #[test]
    fn a_host_that_was_not_read_is_never_up_to_date() {
        assert_eq!(describe_result(3, &[]), "up to date (3 members)");
        assert!(describe_result(3, &["node3".to_owned()]).starts_with("NOT verified on node3;"));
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
