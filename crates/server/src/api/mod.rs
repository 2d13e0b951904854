//! The HTTP API, version 1. What it takes and gives is in `openapi.yml`, which it serves too.

mod cluster;
pub mod healing;
mod runs;
mod schedules;

use super::service::{ApiError, ClusterService};
use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use kopsrun_language::settings;
use kopsrun_language::yaml;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// The description of the API (OpenAPI 3.1), as JSON.
static DESCRIPTION: LazyLock<Bytes> = LazyLock::new(|| {
    let text = include_str!("openapi.yml");
    let file = Arc::from(Path::new("openapi.yml"));
    let root = yaml::parse_one(text, &file, &mut Vec::new());
    // It is our own, and a test reads it.
    root.map_or_else(
        |_| Bytes::new(),
        |root| settings::json(&root).to_string().into(),
    )
});

const JSON: &str = "application/json";

type ApiResult = Result<Response, ApiError>;

/// What is below `/api/v1`.
pub fn router() -> Router<Arc<ClusterService>> {
    Router::new()
        .route("/openapi.json", get(|| async { raw(DESCRIPTION.clone()) }))
        .route("/status", get(cluster::status))
        .route("/nodes", get(cluster::nodes))
        .route("/etcd", get(cluster::etcd))
        .route("/certificates", get(cluster::certificates))
        .route("/drift", get(cluster::drift))
        .route("/backups", get(cluster::backups))
        .route("/operations", get(runs::operations))
        .route("/runs", get(runs::list).post(runs::start))
        .route("/runs/{id}", get(runs::show))
        .route("/runs/{id}/events", get(runs::events))
        .route("/runs/{id}/cancel", post(runs::cancel))
        .route("/runs/{id}/resume", post(runs::resume))
        .route("/schedules", get(schedules::list))
        .route("/schedules/{name}/run", post(schedules::run))
        .route("/schedules/{name}/pause", post(schedules::pause))
        .route("/schedules/{name}/resume", post(schedules::resume))
        .route("/healing", get(healing::show))
        .route("/healing/pause", post(healing::pause))
        .route("/healing/resume", post(healing::resume))
        .fallback(|| async { error_response(StatusCode::NOT_FOUND, "not found") })
}

/// JSON that was made before.
fn raw(text: Bytes) -> Response {
    ([(CONTENT_TYPE, JSON)], text).into_response()
}

fn answer(value: &impl Serialize) -> Response {
    json_response(StatusCode::OK, value)
}

fn json_response(status: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(text) => (status, raw(text.into())).into_response(),
        Err(error) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// Every answer that isn't what was asked for: `{"error": "a sentence"}`.
pub fn error_response(status: StatusCode, why: &str) -> Response {
    let text = json!({ "error": why }).to_string();
    (status, raw(text.into())).into_response()
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        error_response(self.0, &self.1)
    }
}

/// What was sent: an object. Nothing at all is an empty one.
fn parse_body<T: DeserializeOwned>(body: &Bytes) -> Result<T, ApiError> {
    let object: serde_json::Result<Map<String, Value>> = if body.is_empty() {
        Ok(Map::new())
    } else {
        serde_json::from_slice(body)
    };
    // Serde would take a list for an object too.
    let value = object.and_then(|object| serde_json::from_value(object.into()));
    value.map_err(|error| {
        let why = format!("invalid request body: {error}");
        ApiError(StatusCode::BAD_REQUEST, why)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every way that is described is there, and the other way round.
    #[test]
    fn the_description_has_every_way() {
        let description: serde_json::Value = serde_json::from_slice(&DESCRIPTION).expect("JSON");
        let mut described: Vec<String> = description["paths"]
            .as_object()
            .expect("paths")
            .keys()
            .map(|path| path.trim_start_matches("/api/v1").to_owned())
            .collect();
        let source = include_str!("mod.rs");
        let source = source.split("#[cfg(test)]").next().expect("the code");
        let ways = source
            .split(".route(\"")
            .skip(1)
            .filter_map(|rest| rest.split('"').next());
        let mut ways: Vec<String> = ways.map(str::to_owned).collect();
        described.sort();
        ways.sort();
        assert_eq!(described, ways);
    }
}
