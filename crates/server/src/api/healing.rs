//! Healing: incidents, and pauses.

use super::{ApiResult, answer, json_response, parse_body};
use crate::http::users::AuthenticatedUser;
use crate::service::ClusterService;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use jiff::{SignedDuration, Timestamp};
use kopsrun_healing::policy::{HealingPause, PauseScope};
use serde::Deserialize;
use std::sync::Arc;

pub async fn show(State(cluster_service): State<Arc<ClusterService>>) -> Response {
    let seen = cluster_service.cluster_cache.latest();
    answer(&seen.as_ref().and_then(|seen| seen.healing.as_ref()))
}

/// Nothing more is done to all nodes, or to one.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PauseBody {
    #[serde(default)]
    node: Option<String>,
    /// Without it somebody has to resume it.
    #[serde(default)]
    minutes: Option<u32>,
    #[serde(default)]
    why: String,
}

impl PauseBody {
    pub fn new(node: Option<String>, minutes: Option<u32>, why: String) -> Self {
        Self { node, minutes, why }
    }

    /// The pause that is meant.
    pub fn pause(self, guest: &AuthenticatedUser) -> HealingPause {
        let until = self.minutes.map(|minutes| {
            let long = SignedDuration::from_mins(minutes.into());
            Timestamp::now()
                .saturating_add(long)
                .unwrap_or(Timestamp::MAX)
        });
        HealingPause {
            of: self.node.map_or(PauseScope::Fleet, PauseScope::Node),
            until,
            why: self.why,
            by: guest.name.clone(),
        }
    }
}

pub async fn pause(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    body: Bytes,
) -> ApiResult {
    let wanted: PauseBody = parse_body(&body)?;
    let pause = wanted.pause(&guest);
    cluster_service.pause_healing(&pause).await?;
    Ok(json_response(StatusCode::ACCEPTED, &pause))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeSelector {
    #[serde(default)]
    node: Option<String>,
}

pub async fn resume(State(cluster_service): State<Arc<ClusterService>>, body: Bytes) -> ApiResult {
    let NodeSelector { node } = parse_body(&body)?;
    let scope = node.clone().map(PauseScope::Node);
    cluster_service.resume_healing(scope.as_ref()).await?;
    Ok(json_response(
        StatusCode::ACCEPTED,
        &serde_json::json!({ "node": node }),
    ))
}
