//! What pages show.

use super::{ApiError, CurrentUser, charts, error_page, format, show};
use crate::cluster_cache::ClusterSnapshot;
use crate::run_details::RunRow;
use crate::service::ClusterService;
use axum::Extension;
use axum::extract::{Path, Query, State};
use axum::http::Uri;
use axum::response::Response;
use indexmap::IndexMap;
use jiff::Timestamp;
use kopsrun_healing::policy::PauseScope;
use kopsrun_operations::certs::list_certs::CertificateLine as Certificate;
use kopsrun_operations::checks::cluster_status::NodeLine;
use minijinja::value::Serde;
use minijinja::{Value, context};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Nodes and tasks that a page has, unless all are asked for: it stays light, however large the cluster is.
const SHORT: usize = 100;

type PageQuery = Query<BTreeMap<String, String>>;

fn wants_all(asked: &PageQuery) -> bool {
    asked.get("all").is_some_and(|text| text == "yes")
}

pub(super) async fn cluster(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    asked: PageQuery,
    uri: Uri,
) -> Response {
    let seen = cluster_service.cluster_cache.latest();
    // The runs are no reason not to see the cluster.
    let runs: Vec<RunRow> = cluster_service.list_runs(5).await.unwrap_or_default();
    let more = seen
        .as_ref()
        .map_or_else(|| context! {}, |seen| overview(seen, wants_all(&asked)));
    show(
        "cluster.html",
        &uri,
        &guest,
        context! { runs => Serde(&runs), ..more },
    )
}

fn overview(seen: &ClusterSnapshot, all: bool) -> Value {
    let kubernetes = seen.overview.kubernetes.as_ref();
    let mut nodes: Vec<&NodeLine> = kubernetes.iter().flat_map(|k| &k.nodes).collect();
    let is_well = |node: &NodeLine| node.ready == "True" && node.cordoned.is_none();
    let ready = nodes.iter().filter(|node| node.ready == "True").count();
    let versions: BTreeSet<&str> = nodes.iter().map(|node| node.version.as_str()).collect();
    let mut hidden = 0;
    if !all && nodes.len() > SHORT {
        nodes.sort_by_key(|node| (is_well(node), node.roles.is_empty()));
        hidden = nodes.len() - SHORT;
        nodes.truncate(SHORT);
    }
    let view = seen.overview.etcd.as_ref().map(|etcd| &etcd.view);
    let voters = view.map(|view| {
        let voters = view.voters();
        context! { total => voters.total, healthy => voters.healthy, tolerance => voters.tolerance() }
    });
    let members = view.iter().flat_map(|view| {
        view.members.iter().map(|member| {
            let leads = view.leader == Some(member.member.id);
            context! { leads => leads, ..Value::from(Serde(member)) }
        })
    });
    let backup = seen.overview.backup.as_ref();
    context! {
        seen => Serde(seen),
        nodes => Serde(&nodes),
        hidden => hidden,
        ready => ready,
        versions => Serde(&versions),
        voters => voters,
        members => members.collect::<Vec<_>>(),
        backup_old => backup.is_some_and(|backup| backup.is_old(Timestamp::now())),
    }
}

pub(super) async fn runs_page(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    match cluster_service.list_runs(200).await {
        Ok(runs) => show("runs.html", &uri, &guest, context! { runs => Serde(&runs) }),
        Err(why) => error_page(&uri, &guest, why),
    }
}

pub(super) async fn run(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    Path(id): Path<String>,
    asked: PageQuery,
    uri: Uri,
) -> Response {
    let mut details = match cluster_service.run(&id).await {
        Ok(details) => details,
        Err(why) => return error_page(&uri, &guest, why),
    };
    let mut earlier = 0;
    if !wants_all(&asked) {
        let mut room = SHORT;
        for play in details.plays.iter_mut().rev() {
            let over = play.tasks.len().saturating_sub(room);
            play.tasks.drain(..over);
            earlier += over;
            room -= play.tasks.len();
        }
    }
    let curve = details
        .plan
        .as_ref()
        .and_then(|plan| charts::curve(&plan.steps));
    let again = apply_plan_form(
        &cluster_service,
        &details.run.line,
        details.exit_code,
        &asked,
    );
    details.run.line = format::shorten_command(&details.run.line);
    let plays = std::mem::take(&mut details.plays);
    let more = context! {
        run => Serde(&details),
        plays => Serde(&plays),
        curve => Serde(&curve),
        earlier => earlier,
        again => again,
    };
    show("run.html", &uri, &guest, more)
}

/// What carries out the plan that this run has shown: the values are in the address, and have to be those of the plan.
fn apply_plan_form(
    cluster_service: &ClusterService,
    line: &str,
    exit_code: Option<u8>,
    asked: &PageQuery,
) -> Option<Value> {
    let mut values = asked.0.clone();
    let name = values.remove("operation")?;
    let offer = cluster_service
        .offers
        .iter()
        .find(|offer| offer.name == name)?;
    let planned = offer
        .command_line(&values, true, |host| {
            cluster_service.site.inventory.has_host(host)
        })
        .ok()?;
    let same = format!("{line} ").starts_with(&format!("{} ", planned.join(" ")));
    (same && exit_code == Some(0)).then(|| context! { name => name, values => values })
}

pub(super) async fn operations(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    let hosts: Vec<String> = cluster_service
        .site
        .inventory
        .hosts()
        .iter()
        .map(ToString::to_string)
        .collect();
    show(
        "operations.html",
        &uri,
        &guest,
        context! { offers => Serde(&cluster_service.offers), hosts => hosts },
    )
}

pub(super) async fn backups(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    match cluster_service.backups().await {
        Ok(backups) => show(
            "backups.html",
            &uri,
            &guest,
            context! { backups => Serde(backups.as_ref()) },
        ),
        Err(why) => error_page(&uri, &guest, why),
    }
}

/// One certificate with all its places: it is copied to many.
#[derive(Serialize)]
struct CertificateCopies<'a> {
    subject: &'a str,
    not_after: Timestamp,
    days: i64,
    problems: BTreeSet<&'a str>,
    places: Vec<(&'a str, &'a str)>,
}

fn group_copies(lines: &[Certificate]) -> Vec<CertificateCopies<'_>> {
    let mut all: IndexMap<_, CertificateCopies<'_>> = IndexMap::new();
    for line in lines {
        let one = &line.found.certificate;
        let same = (&one.spki_sha256, one.not_after, &one.subject);
        let copies = all.entry(same).or_insert_with(|| CertificateCopies {
            subject: &one.subject,
            not_after: one.not_after,
            days: line.days,
            problems: BTreeSet::new(),
            places: Vec::new(),
        });
        copies
            .problems
            .extend(line.problems.iter().map(String::as_str));
        copies.places.push((&line.node, &line.found.place));
    }
    all.into_values().collect()
}

pub(super) async fn certificates(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    let seen = cluster_service.cluster_cache.latest();
    let more = seen.as_ref().map_or_else(
        || context! {},
        |seen| {
            let listing = &seen.certificates;
            context! {
                axis => Serde(charts::axis(&listing.certificates)),
                certificates => Serde(group_copies(&listing.certificates)),
                unread => Serde(&listing.unread),
            }
        },
    );
    show("certificates.html", &uri, &guest, more)
}

pub(super) async fn schedules(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    // Without their memory they are shown as the settings have them.
    let (schedules, unknown) = match cluster_service.schedules().await {
        Ok(schedules) => (schedules, None),
        Err(ApiError(_, why)) => (cluster_service.plans(), Some(why)),
    };
    let leader = cluster_service
        .leader_status
        .leadership_deadline()
        .is_some();
    let other = cluster_service.leader_status.other_leader();
    let more = context! {
        schedules => Serde(&schedules), unknown => unknown, leader => leader, other => other,
    };
    show("schedules.html", &uri, &guest, more)
}

pub(super) async fn healing(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    uri: Uri,
) -> Response {
    let seen = cluster_service.cluster_cache.latest();
    let hidden = seen.as_ref().and_then(|seen| seen.healing_hidden.as_ref());
    let healing = seen.as_ref().and_then(|seen| seen.healing.as_ref());
    let healing = healing.map(|fleet| {
        let now = Timestamp::now();
        let pauses = fleet.pauses.iter().filter(|pause| pause.is_valid(now)).map(|pause| {
            let node = match &pause.of {
                PauseScope::Node(node) => Some(node),
                _ => None,
            };
            context! { scope => pause.of.to_string(), node => node, ..Value::from(Serde(pause)) }
        });
        context! { pauses => pauses.collect::<Vec<_>>(), ..Value::from(Serde(fleet)) }
    });
    let kubernetes = seen
        .as_ref()
        .and_then(|seen| seen.overview.kubernetes.as_ref());
    let nodes: Vec<&String> = kubernetes
        .iter()
        .flat_map(|k| &k.nodes)
        .map(|node| &node.name)
        .collect();
    show(
        "healing.html",
        &uri,
        &guest,
        context! { healing => healing, hidden => hidden, nodes => Serde(&nodes) },
    )
}
