//! Schedules: what is done again and again, and how it went.

use super::{ApiResult, answer, json_response, parse_body};
use crate::http::users::AuthenticatedUser;
use crate::service::ClusterService;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Deserialize;
use std::sync::Arc;

pub async fn list(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
) -> ApiResult {
    let all = cluster_service.schedules().await?;
    Ok(answer(&crate::viewer::schedules(&guest, all)))
}

fn schedule_response(name: &str) -> Response {
    json_response(
        StatusCode::ACCEPTED,
        &serde_json::json!({ "schedule": name }),
    )
}

/// Once more, now, beside its times.
pub async fn run(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    Path(name): Path<String>,
) -> ApiResult {
    cluster_service
        .update_schedule(&name, |memory| memory.asked = Some(guest.name.clone()))
        .await?;
    Ok(schedule_response(&name))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SkipReason {
    #[serde(default)]
    why: String,
}

pub async fn pause(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    Path(name): Path<String>,
    body: Bytes,
) -> ApiResult {
    let SkipReason { why } = parse_body(&body)?;
    let by = match why.as_str() {
        "" => guest.name,
        why => format!("{}: {why}", guest.name),
    };
    cluster_service
        .update_schedule(&name, |memory| memory.paused = Some(by.clone()))
        .await?;
    Ok(schedule_response(&name))
}

pub async fn resume(
    State(cluster_service): State<Arc<ClusterService>>,
    Path(name): Path<String>,
) -> ApiResult {
    cluster_service
        .update_schedule(&name, |memory| memory.paused = None)
        .await?;
    Ok(schedule_response(&name))
}
