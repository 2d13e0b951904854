//! The page: plain HTML that is made here, and a little JavaScript that keeps it true. Whatever comes from hosts is escaped.

mod actions;
mod backups;
mod certificates;
mod charts;
mod cluster;
mod drift;
mod forecast;
mod format;
mod healing;
mod history;
mod month;
mod node;
mod node_list;
mod objects;
mod operations;
mod report;
mod request;
mod runs;
mod timeline;
mod topology;

pub use month::{MonthOfRuns, report_month};
pub use report::{WrittenReport, report};

use super::http::auth::{self, Authenticator};
use super::http::listener::ClientPeer;
use super::service::ClusterService;
use axum::Router;
use axum::extract::{ConnectInfo, Form, Path, Query, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderMap, HeaderValue};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use minijinja::{Environment, Value, context};
use serde::Deserialize;
use std::sync::{Arc, LazyLock};

macro_rules! templates {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!($name))),*] };
}

static TEMPLATES: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    let all = templates![
        "layout.html",
        "alone.html",
        "report.md",
        "month.md",
        "month.html",
        "parts.html",
        "drawings.html",
        "vendor/icons.svg",
        "topology.html",
        "plan.html",
        "history.html",
        "login.html",
        "trouble.html",
        "cluster.html",
        "drift.html",
        "node.html",
        "node_list.html",
        "backup.html",
        "compare.html",
        "objects.html",
        "deleted.html",
        "host_key.html",
        "runs.html",
        "run.html",
        "operations.html",
        "backups.html",
        "certificates.html",
        "schedules.html",
        "healing.html",
    ];
    for (name, text) in all {
        // They are our own, and a test reads them all.
        environment.add_template(name, text).unwrap_or_default();
    }
    format::filters(&mut environment);
    environment
});

/// All pages, and what they need.
pub fn router(gate: Arc<Authenticator>) -> Router<Arc<ClusterService>> {
    let login = Router::new()
        .route("/login", get(login_page).post(sign_in))
        .route("/logout", post(sign_out))
        .with_state(gate);
    Router::new()
        .route("/", get(cluster::show))
        .route("/nodes/{name}", get(node::show))
        .route("/history", get(history::show))
        .route("/drift", get(drift::show))
        .route("/runs", get(runs::list))
        .route("/runs/{id}", get(runs::show))
        .route("/runs/{id}/{verb}", post(actions::run))
        .route("/operations", get(operations::show))
        .route("/operations/{name}", post(actions::start))
        .route("/backups", get(backups::list))
        .route("/backups/{name}", get(backups::show))
        .route("/backups/{name}/compare", get(backups::compare))
        .route("/backups/{name}/objects", get(objects::browse))
        .route("/backups/{name}/deleted", get(objects::list_deleted))
        .route("/certificates", get(certificates::show))
        .route("/schedules", get(operations::schedules))
        .route("/schedules/{name}/{verb}", post(actions::schedule))
        .route("/healing", get(healing::show))
        .route("/healing/{verb}", post(actions::healing))
        .route("/static/{file}", get(file))
        .merge(login)
}

fn draw(name: &str, values: Value) -> Response {
    let drawn = TEMPLATES
        .get_template(name)
        .and_then(|template| template.render(values));
    match drawn {
        Ok(text) => Html(text).into_response(),
        Err(error) => {
            tracing::error!("cannot render page {name}: {error:#}");
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "cannot render this page: see the daemon's log\n",
            )
                .into_response()
        }
    }
}

#[derive(Deserialize)]
struct LoginQuery {
    /// Of the sign-in link.
    code: Option<String>,
    #[serde(default)]
    next: String,
}

/// Only to a page of ours.
fn local_page(next: &str) -> &str {
    // Browsers take a backslash for a slash, and leave tabs and line ends out.
    let strange = |c: char| c == '\\' || c.is_control();
    let is_own = next.starts_with('/') && !next.starts_with("//") && !next.contains(strange);
    if is_own { next } else { "/" }
}

async fn login_page(
    State(gate): State<Arc<Authenticator>>,
    ConnectInfo(peer): ConnectInfo<ClientPeer>,
    Query(query): Query<LoginQuery>,
) -> Response {
    let next = local_page(&query.next);
    match &query.code {
        Some(code) => answer_sign_in(gate.sign_in_by_link(code, &peer), next),
        None => draw("login.html", context! { next => next }),
    }
}

#[derive(Deserialize)]
struct CsrfProof {
    #[serde(default)]
    token: String,
    #[serde(default)]
    next: String,
}

async fn sign_in(
    State(gate): State<Arc<Authenticator>>,
    ConnectInfo(peer): ConnectInfo<ClientPeer>,
    headers: HeaderMap,
    Form(proof): Form<CsrfProof>,
) -> Response {
    let next = local_page(&proof.next);
    let signed = if auth::is_same_origin(&headers) {
        gate.sign_in(&proof.token, &peer)
    } else {
        Err((
            StatusCode::FORBIDDEN,
            "cross-site request refused".to_owned(),
        ))
    };
    answer_sign_in(signed, next)
}

fn answer_sign_in(signed: Result<HeaderValue, (StatusCode, String)>, next: &str) -> Response {
    match signed {
        Ok(cookie) => auth::redirect_with_cookie(cookie, next),
        Err((status, why)) => {
            let page = draw("login.html", context! { next => next, why => why });
            (status, page).into_response()
        }
    }
}

async fn sign_out(State(gate): State<Arc<Authenticator>>, headers: HeaderMap) -> Response {
    auth::redirect_with_cookie(gate.sign_out(&headers), "/login")
}

async fn file(Path(name): Path<String>) -> Response {
    const STYLE: &str = "text/css; charset=utf-8";
    const SCRIPT: &str = "text/javascript; charset=utf-8";
    let (kind, text) = match name.as_str() {
        "style.css" => (STYLE, include_str!("style.css")),
        "live.js" => (SCRIPT, include_str!("live.js")),
        "plot.js" => (SCRIPT, include_str!("plot.js")),
        "idiomorph.js" => (SCRIPT, include_str!("vendor/idiomorph.min.js")),
        "uplot.js" => (SCRIPT, include_str!("vendor/uplot.min.js")),
        "uplot.css" => (STYLE, include_str!("vendor/uplot.min.css")),
        "licenses.txt" => (
            "text/plain; charset=utf-8",
            include_str!("vendor/licenses.txt"),
        ),
        "icon.svg" => ("image/svg+xml", include_str!("icon.svg")),
        _ => return super::api::error_response(StatusCode::NOT_FOUND, "not found"),
    };
    (
        [
            (CONTENT_TYPE, kind),
            (CACHE_CONTROL, "private, max-age=300"),
        ],
        text,
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_sent_away() {
        for (next, to) in [
            ("/runs/1?all=yes", "/runs/1?all=yes"),
            ("//evil.example", "/"),
            ("/\\evil.example", "/"),
            ("/\t/evil.example", "/"),
            ("https://evil.example", "/"),
            ("", "/"),
        ] {
            assert_eq!(local_page(next), to);
        }
    }

    #[test]
    fn all_templates_are_read() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/pages");
        for entry in std::fs::read_dir(folder).expect("the folder") {
            let name = entry
                .expect("a file")
                .file_name()
                .to_string_lossy()
                .into_owned();
            if name.ends_with(".html") {
                TEMPLATES
                    .get_template(&name)
                    .unwrap_or_else(|error| panic!("{name}: {error:#}"));
            }
        }
    }
}
