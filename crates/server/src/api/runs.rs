//! Runs: what was done, what goes on, and what may be started.

use super::{ApiResult, answer, error_response, json_response, parse_body};
use crate::event_stream;
use crate::http::users::{AuthenticatedUser, UserRole};
use crate::service::ClusterService;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Deserialize)]
pub struct PageLimit {
    #[serde(default = "default_limit")]
    limit: u16,
}

fn default_limit() -> u16 {
    100
}

pub async fn operations(State(cluster_service): State<Arc<ClusterService>>) -> Response {
    answer(&cluster_service.offers)
}

pub async fn list(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    most: Result<Query<PageLimit>, QueryRejection>,
) -> ApiResult {
    match most {
        Ok(Query(most)) => Ok(answer(
            &cluster_service
                .list_runs(most.limit.into(), true, &guest)
                .await?,
        )),
        Err(why) => Ok(error_response(StatusCode::BAD_REQUEST, &why.body_text())),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StartRunBody {
    operation: String,
    #[serde(default)]
    values: BTreeMap<String, String>,
    /// Only show what would be done.
    #[serde(default)]
    plan: bool,
}

pub async fn start(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    body: Bytes,
) -> ApiResult {
    let wanted: StartRunBody = parse_body(&body)?;
    let started = cluster_service
        .start(&wanted.operation, &wanted.values, wanted.plan, None, &guest)
        .await?;
    Ok(json_response(StatusCode::ACCEPTED, &started))
}

pub async fn show(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    Path(id): Path<String>,
) -> ApiResult {
    Ok(answer(&cluster_service.run(&id, &guest).await?))
}

/// Events as they are recorded, from the first, or from behind the one that a browser has seen last.
pub async fn events(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> ApiResult {
    let file = cluster_service.events(&id).await?;
    let seen = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok()?.parse().ok());
    let events = event_stream::events(file, seen, guest.role >= UserRole::Operator);
    Ok(Sse::new(events)
        .keep_alive(KeepAlive::default())
        .into_response())
}

pub async fn cancel(
    State(cluster_service): State<Arc<ClusterService>>,
    Path(id): Path<String>,
) -> ApiResult {
    cluster_service.cancel(&id).await?;
    Ok(json_response(
        StatusCode::ACCEPTED,
        &serde_json::json!({ "run": id }),
    ))
}

pub async fn resume(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): Extension<AuthenticatedUser>,
    Path(id): Path<String>,
) -> ApiResult {
    Ok(json_response(
        StatusCode::ACCEPTED,
        &cluster_service.resume(&id, &guest).await?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation_catalog::catalog;

    /// What is accepted becomes values of the operation's own options.
    #[test]
    fn hostile_bodies_start_nothing_else() {
        let samples: [&[u8]; 3] = [
            br#"{"operation": "replace-node", "values": {"node": "node4", "with": "node5", "fenced": "on"}, "plan": true}"#,
            br#"{"operation": "upgrade", "values": {"to": "v1.34.2", "limit": "node4,!node5"}}"#,
            br#"{"operation": "play-site", "values": {"limit": "all"}, "plan": false}"#,
        ];
        let all = catalog(&["/srv/site.yml".into()]);
        fuzz_support::feed("bodies", &samples, |input| {
            let Ok(wanted) = parse_body::<StartRunBody>(&Bytes::copy_from_slice(input)) else {
                return;
            };
            let Some(offer) = all.iter().find(|offer| offer.name == wanted.operation) else {
                return;
            };
            let is_host = |host: &str| host.starts_with("node");
            let Ok(line) = offer.command_line(&wanted.values, wanted.plan, is_host) else {
                return;
            };
            let known = |word: &str| {
                let option = word.split('=').next().unwrap_or_default();
                let mut fields = offer.fields.iter();
                ["--yes", "--plan"].contains(&option)
                    || fields.any(|field| option.strip_prefix("--") == Some(field.name))
            };
            let mut options = line.iter().filter(|word| word.starts_with('-'));
            assert!(options.all(|word| known(word)), "{line:?}");
        });
    }
}
