//! How the cluster differs from the inventory.

use super::request::PageRequest;
use crate::run_details::RunRow;
use axum::response::Response;
use kopsrun_operations::apply::{COMMAND, DifferenceKind};
use minijinja::context;
use minijinja::value::Serde;

pub(super) async fn show(page: PageRequest) -> Response {
    let service = &page.service;
    let seen = crate::viewer::drift(&page.user, &service.drift_cache.latest());
    let mut schedules = service.schedules.iter();
    let runs = service
        .list_runs(5, false, &page.user)
        .await
        .unwrap_or_default();
    let change = runs.iter().filter_map(RunRow::end_of_changes).max();
    let describe = |is_manual: bool| {
        let mut drift = seen.drift.clone();
        drift
            .differences
            .retain(|one| (one.kind == DifferenceKind::Manual) == is_manual);
        drift.describe_differences()
    };
    let values = context! {
        seen => Serde(&seen),
        lines => describe(false),
        manual => describe(true),
        is_outdated => change.is_some_and(|at| service.drift_cache.refresh_after(at)),
        is_off => service.drift_cache.every.is_zero(),
        is_scheduled => schedules.any(|one| one.run.first().is_some_and(|verb| verb == COMMAND)),
        ..page.operation_forms(&[COMMAND])
    };
    page.render("drift.html", values)
}
