//! What can be started: by hand, and by schedules.

use super::request::PageRequest;
use crate::service::ApiError;
use axum::response::Response;
use minijinja::context;
use minijinja::value::Serde;

pub(super) async fn show(page: PageRequest) -> Response {
    let offers = page.service.offers.iter();
    let names: Vec<&str> = offers.map(|offer| offer.name.as_str()).collect();
    page.render("operations.html", page.operation_forms(&names))
}

pub(super) async fn schedules(page: PageRequest) -> Response {
    let service = &page.service;
    // Without their state they are shown as the settings have them.
    let (schedules, unknown) = match service.schedules().await {
        Ok(schedules) => (schedules, None),
        Err(ApiError(_, why)) => (service.plans(), Some(why)),
    };
    let values = context! {
        schedules => Serde(&crate::viewer::schedules(&page.user, schedules)),
        unknown => unknown,
        leader => service.leader_status.leadership_deadline().is_some(),
        other => service.leader_status.other_leader(),
    };
    page.render("schedules.html", values)
}
