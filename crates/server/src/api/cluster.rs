//! The cluster as it was seen last.

use super::{ApiResult, answer, raw};
use crate::cluster_cache::ClusterSnapshot;
use crate::service::{ApiError, ClusterService};
use axum::extract::State;
use axum::http::StatusCode;
use std::sync::Arc;

fn latest_snapshot(desk: &ClusterService) -> Result<Arc<ClusterSnapshot>, ApiError> {
    let why = "the cluster is being looked at for the first time: ask again in some seconds";
    desk.sight
        .latest()
        .ok_or_else(|| ApiError(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()))
}

pub async fn status(State(desk): State<Arc<ClusterService>>) -> ApiResult {
    Ok(raw(latest_snapshot(&desk)?.json.clone()))
}

pub async fn nodes(State(desk): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&latest_snapshot(&desk)?.overview.kubernetes))
}

pub async fn etcd(State(desk): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&latest_snapshot(&desk)?.overview.etcd))
}

pub async fn certificates(State(desk): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(&latest_snapshot(&desk)?.certificates))
}

pub async fn backups(State(desk): State<Arc<ClusterService>>) -> ApiResult {
    Ok(answer(desk.backups().await?.as_ref()))
}
