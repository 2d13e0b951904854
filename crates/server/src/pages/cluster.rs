//! The first page: the whole cluster.

use super::charts::StatusTone;
use super::node_list::NodeQuery;
use super::request::PageRequest;
use super::topology::{self, MachineTile, MemberBadge};
use super::{forecast, history, timeline};
use crate::cluster_cache::ClusterSnapshot;
use crate::run_details::{RunDetails, RunRow};
use axum::response::Response;
use jiff::Timestamp;
use kopsrun_reports::cluster_status::{list_advice, list_problems};
use minijinja::value::Serde;
use minijinja::{Value, context};
use std::collections::{BTreeMap, BTreeSet};

/// More failed nodes than this have a common cause, which a button for each would hide.
const FEW: usize = 5;
/// The runs that are drawn on the line of time.
const RECENT_RUNS: usize = 100;

pub(super) async fn show(page: PageRequest) -> Response {
    let service = &page.service;
    let seen = service.cluster_cache.latest();
    // The runs are no reason not to see the cluster.
    let runs = service.list_runs(RECENT_RUNS, false, &page.user).await;
    let runs = runs.unwrap_or_default();
    let active = read_active_runs(&page, seen.as_deref(), &runs).await;
    let change = runs.iter().filter_map(RunRow::end_of_changes).max();
    let is_outdated = change.is_some_and(|at| service.cluster_cache.refresh_after(at));

    let latest = service.loss_cache.latest();
    let outlook = latest.find_current(seen.as_deref());
    let mut tiles = topology::list_tiles(&service.site, seen.as_deref());
    if let Some(outlook) = outlook {
        topology::add_forecast(&mut tiles, outlook);
    }
    let in_work = list_hosts_in_work(&active, &tiles);
    let failed = list_failed(&tiles, &in_work);

    let query = NodeQuery {
        filter: page.parameter("filter"),
        sort: page.parameter("sort"),
        page: page.parameter("page"),
    };
    let overview = seen.map_or_else(|| context! {}, |seen| describe_overview(&seen, query));
    let past = service.history.lock();
    let recent = history::draw_recent(&past, &runs);
    let ongoing = past
        .incidents
        .iter()
        .find(|incident| incident.ended.is_none());
    let since = ongoing.map(|incident| incident.began);
    drop(past);
    let data = outlook.and_then(|outlook| outlook.data.as_ref());
    let values = context! {
        runs => Serde(&runs[..runs.len().min(FEW)]),
        active => Serde(&active),
        in_work => Serde(in_work),
        failed => Serde(failed),
        is_outdated => is_outdated,
        picture => Serde(topology::arrange_tiles(tiles, outlook)),
        routes => Serde(&latest.outlook.routes),
        has_forecast => outlook.is_some_and(|outlook| !outlook.losses.is_empty()),
        data => data.map(|data| forecast::describe_copies(data, None)),
        history => recent,
        has_stores => !service.site.places().stores.is_empty(),
        since => Serde(since),
        ..overview
    };
    page.render("cluster.html", values)
}

/// The snapshot lacks a run that has just begun, and the recent runs lack a long one.
async fn read_active_runs(
    page: &PageRequest,
    seen: Option<&ClusterSnapshot>,
    recent: &[RunRow],
) -> Vec<RunDetails> {
    let is_active = |run: &RunRow| run.state == "running" && !run.plan_only && !run.is_child;
    let earlier = seen
        .iter()
        .flat_map(|seen| &seen.overview.runs)
        .filter(|run| !run.waits);
    let mut ids = BTreeSet::from_iter(earlier.map(|run| &run.id));
    ids.extend(
        recent
            .iter()
            .filter(|run| is_active(run))
            .map(|run| &run.id),
    );
    let mut active = Vec::new();
    for id in ids.into_iter().take(FEW) {
        if let Ok(mut details) = page.service.run(id, &page.user).await
            && is_active(&details.run)
        {
            details.plays.clear();
            active.push(details);
        }
    }
    active
}

/// Returns what the running operations do, by host: the phase in a rollout, or the command that
/// names the host.
fn list_hosts_in_work(active: &[RunDetails], tiles: &[MachineTile]) -> BTreeMap<String, String> {
    let hosts: BTreeSet<&str> = tiles
        .iter()
        .filter_map(|tile| tile.host.as_deref())
        .collect();
    let mut in_work = BTreeMap::new();
    for details in active {
        let Some(plan) = &details.plan else {
            continue;
        };
        let nodes = timeline::list_rollout_nodes(plan, true);
        if nodes.is_empty() {
            let mut words = details.run.line.split(' ');
            let command = words.next().unwrap_or_default();
            let named = words.filter(|word| hosts.contains(word));
            in_work.extend(named.map(|host| (host.to_owned(), format!("{command} is running"))));
        }
        let busy = nodes
            .into_iter()
            .filter(|(_, tone, _)| *tone == StatusTone::Busy);
        in_work.extend(busy.map(|(host, _, state)| (host, state.to_owned())));
    }
    in_work
}

/// Returns the failed machines on which nobody works, if they are few.
fn list_failed(tiles: &[MachineTile], in_work: &BTreeMap<String, String>) -> Vec<String> {
    let is_left = |tile: &&MachineTile| {
        let host = tile.host.as_ref();
        tile.tone == StatusTone::Bad && host.is_some_and(|host| !in_work.contains_key(host))
    };
    let failed: Vec<_> = tiles
        .iter()
        .filter(is_left)
        .map(|tile| tile.name.clone())
        .collect();
    if failed.len() > FEW {
        Vec::new()
    } else {
        failed
    }
}

/// It passes on only the parts that the page shows, because all nodes would take long to convert.
fn describe_overview(seen: &ClusterSnapshot, query: NodeQuery<'_>) -> Value {
    let overview = &seen.overview;
    let kubernetes = overview.kubernetes.as_ref().map(|kubernetes| {
        let nodes = &kubernetes.nodes;
        let versions: BTreeSet<&str> = nodes.iter().map(|node| node.version.as_str()).collect();
        context! {
            version => kubernetes.version.as_str(),
            total => nodes.len(),
            ready => nodes.iter().filter(|node| node.ready == "True").count(),
            kubelet_versions => versions.len(),
        }
    });
    let etcd = overview.etcd.as_ref().map(|etcd| {
        let voters = etcd.view.voters();
        let members = etcd.view.members.iter();
        let members = members.map(|member| MemberBadge::new(member, etcd.view.leader));
        context! {
            total => voters.total,
            healthy => voters.healthy,
            tolerance => voters.tolerance(),
            members => Serde(members.collect::<Vec<_>>()),
        }
    });
    let nodes = overview.kubernetes.as_ref().map(|all| &all.nodes);
    let backup = overview.backup.as_ref();
    context! {
        checked => Serde(seen.at),
        problems => list_problems(&overview.findings),
        advice => Serde(list_advice(&overview.findings)),
        kubernetes => kubernetes,
        etcd => etcd,
        is_down => overview.kubernetes.is_none() || overview.etcd.is_some() && !seen.has_quorum(),
        backup => Serde(backup),
        is_backup_old => backup.is_some_and(|backup| backup.is_old(Timestamp::now())),
        is_unidentified => overview.is_unidentified,
        certificate => Serde(&overview.certificate),
        unread_workers => overview.workers_not_read,
        waiting => Serde(overview.runs.iter().filter(|run| run.waits).take(FEW).collect::<Vec<_>>()),
        unread_hosts => seen.count_unread_hosts(),
        list => Serde(nodes.map(|nodes| query.select_page(nodes))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::TEMPLATES;

    #[test]
    fn one_voter_is_singular() {
        let template = TEMPLATES.get_template("cluster.html").expect("a template");
        for (total, text) in [(3, "1 of 3 voters healthy"), (1, "1 of 1 voter healthy")] {
            let values = context! {
                checked => "2026-01-01T00:00:00Z",
                picture => Serde(topology::arrange_tiles(Vec::new(), None)),
                history => history::draw_recent(&Default::default(), &[]),
                etcd => context! { total => total, healthy => 1, tolerance => 0 },
            };
            let page = template.render(values).expect("a page");
            assert!(page.contains(text), "{text} is not in {page}");
        }
    }

    #[test]
    fn the_page_is_not_green_while_a_run_is_unfinished() {
        let template = TEMPLATES.get_template("cluster.html").expect("a template");
        let render = |waiting: Vec<Value>| {
            let values = context! {
                checked => "2026-01-01T00:00:00Z",
                picture => Serde(topology::arrange_tiles(Vec::new(), None)),
                history => history::draw_recent(&Default::default(), &[]),
                backup => context! { taken => "2026-01-01T00:00:00Z" },
                waiting => waiting,
            };
            template.render(values).expect("a page")
        };

        assert!(render(Vec::new()).contains("No problems found"));
        let page = render(vec![context! { id => "4f2a", command => "patch" }]);
        assert!(page.contains("Unfinished") && !page.contains("No problems found"));
    }
}
