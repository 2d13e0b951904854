//! How the cluster differs from the inventory.

use super::request::PageRequest;
use axum::response::Response;
use kopsrun_operations::ops::apply::COMMAND;
use minijinja::context;
use minijinja::value::Serde;

pub(super) async fn show(page: PageRequest) -> Response {
    let service = &page.service;
    let seen = service.drift_cache.latest();
    let mut schedules = service.schedules.iter();
    let values = context! {
        seen => Serde(seen.as_ref()),
        lines => seen.drift.describe_differences(),
        is_off => service.drift_cache.every.is_zero(),
        is_scheduled => schedules.any(|one| one.run.first().is_some_and(|verb| verb == COMMAND)),
        ..page.operation_forms(&[COMMAND])
    };
    page.render("drift.html", values)
}
