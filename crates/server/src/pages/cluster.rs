//! The first page: the whole cluster.

use super::node_list::NodeQuery;
use super::request::PageRequest;
use crate::cluster_cache::ClusterSnapshot;
use crate::run_details::{RunDetails, RunRow};
use axum::response::Response;
use jiff::Timestamp;
use kopsrun_facts::etcd::host_members::find_member_host;
use kopsrun_step_engine::cluster_site::ClusterSite;
use minijinja::value::Serde;
use minijinja::{Value, context};
use std::collections::BTreeSet;

/// More failed nodes than this have a common cause, which a button for each would hide.
const FEW: usize = 5;

pub(super) async fn show(page: PageRequest) -> Response {
    let seen = page.service.cluster_cache.latest();
    // The runs are no reason not to see the cluster.
    let runs = page
        .service
        .list_runs(5, false, &page.user)
        .await
        .unwrap_or_default();
    let active = read_active_runs(&page, seen.as_deref(), &runs).await;
    let change = runs.iter().filter_map(RunRow::end_of_changes).max();
    let is_outdated = change.is_some_and(|at| page.service.cluster_cache.refresh_after(at));
    let query = NodeQuery {
        filter: page.parameter("filter"),
        sort: page.parameter("sort"),
        page: page.parameter("page"),
    };
    let more = seen.map_or_else(
        || context! {},
        |seen| overview(&page.service.site, &seen, query),
    );
    page.render("cluster.html", context! { runs => Serde(&runs), active => Serde(&active), is_outdated => is_outdated, ..more })
}

/// The snapshot lacks a run that has just begun, and the recent runs lack a long one.
async fn read_active_runs(
    page: &PageRequest,
    seen: Option<&ClusterSnapshot>,
    recent: &[RunRow],
) -> Vec<RunDetails> {
    let is_active = |run: &RunRow| run.state == "running" && !run.plan_only;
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

fn overview(site: &ClusterSite, seen: &ClusterSnapshot, query: NodeQuery<'_>) -> Value {
    let kubernetes = seen.overview.kubernetes.as_ref();
    let nodes = kubernetes.map_or(&[][..], |kubernetes| &kubernetes.nodes);
    let ready = nodes.iter().filter(|node| node.ready == "True").count();
    let versions: BTreeSet<&str> = nodes.iter().map(|node| node.version.as_str()).collect();
    let not_ready = nodes.iter().filter(|node| node.ready != "True");
    let mut failed: BTreeSet<String> = not_ready.map(|node| node.name.clone()).collect();
    let view = seen.overview.etcd.as_ref().map(|etcd| &etcd.view);
    let voters = view.map(|view| {
        let voters = view.voters();
        context! { total => voters.total, healthy => voters.healthy, tolerance => voters.tolerance() }
    });
    let members = view.iter().flat_map(|view| {
        view.members.iter().map(|member| {
            let leads = view.leader == Some(member.member.id);
            let host = find_member_host(site, view, member.member.id);
            context! { leads => leads, host => host, ..Value::from(Serde(member)) }
        })
    });
    let failed_members = view.iter().flat_map(|view| view.failed_members());
    let unhealthy = failed_members.filter(|member| !member.member.learner);
    failed.extend(unhealthy.filter_map(|member| find_member_host(site, view?, member.member.id)));
    if failed.len() > FEW {
        failed.clear();
    }
    let backup = seen.overview.backup.as_ref();
    context! {
        seen => Serde(seen),
        list => Serde(query.select_page(nodes)),
        failed => Serde(&failed),
        ready => ready,
        versions => Serde(&versions),
        voters => voters,
        members => members.collect::<Vec<_>>(),
        backup_old => backup.is_some_and(|backup| backup.is_old(Timestamp::now())),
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
                seen => context! { at => "2026-01-01T00:00:00Z" },
                voters => context! { total => total, healthy => 1, tolerance => 0 },
            };
            let page = template.render(values).expect("a page");
            assert!(page.contains(text), "{text} is not in {page}");
        }
    }
}
