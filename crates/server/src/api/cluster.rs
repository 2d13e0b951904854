//! The cluster as it was seen last.

use super::{ApiResult, answer, raw};
use crate::cluster_cache::ClusterSnapshot;
use crate::http::users::AuthenticatedUser;
use crate::service::{ApiError, ClusterService};
use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;
use std::sync::Arc;

fn latest_snapshot(cluster_service: &ClusterService) -> Result<Arc<ClusterSnapshot>, ApiError> {
    let why = "the first check of the cluster is still running: try again in a few seconds";
    cluster_service
        .cluster_cache
        .latest()
        .ok_or_else(|| ApiError(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()))
}

pub async fn status(State(cluster_service): State<Arc<ClusterService>>) -> ApiResult {
    Ok(raw(latest_snapshot(&cluster_service)?.json.clone()))
}

pub async fn nodes(State(cluster_service): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(
        &latest_snapshot(&cluster_service)?.overview.kubernetes,
    ))
}

pub async fn etcd(State(cluster_service): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&latest_snapshot(&cluster_service)?.overview.etcd))
}

pub async fn certificates(State(cluster_service): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&latest_snapshot(&cluster_service)?.certificates))
}

pub async fn drift(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(user): Extension<AuthenticatedUser>,
) -> ApiResult {
    let latest = cluster_service.drift_cache.latest();
    Ok(answer(&crate::viewer::drift(&user, &latest)))
}

pub async fn backups(State(cluster_service): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&cluster_service.backups().await?.sets))
}
