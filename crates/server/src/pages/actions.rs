//! What the buttons of pages do. Each ends with the page that shows what came of it.

use super::{CurrentUser, error_page, show};
use crate::api::healing::PauseBody;
use crate::service::{ApiError, ClusterService, StartedRun};
use axum::Extension;
use axum::extract::{Form, Path, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use kopsrun_healing::policy::PauseScope;
use minijinja::context;
use std::collections::BTreeMap;
use std::sync::Arc;

type FormFields = Form<BTreeMap<String, String>>;

fn unknown() -> ApiError {
    ApiError(StatusCode::NOT_FOUND, "unknown action".to_owned())
}

fn show_result(
    started: StartedRun,
    query: &str,
    uri: &Uri,
    guest: &crate::http::users::AuthenticatedUser,
) -> Response {
    match started.run {
        Some(run) => Redirect::to(&format!("/runs/{run}{query}")).into_response(),
        // Small changes have no record.
        None if started.exit_code == Some(0) => Redirect::to("/").into_response(),
        None => {
            let why = match started.exit_code {
                Some(code) => format!("The command failed with exit code {code}."),
                None => {
                    "The command has no run record yet. Check the Runs page in a moment.".to_owned()
                }
            };
            let more = context! { status => "Not completed", why => why, said => started.said };
            show("trouble.html", uri, guest, more)
        }
    }
}

pub(super) async fn start(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    Path(name): Path<String>,
    uri: Uri,
    Form(mut values): FormFields,
) -> Response {
    let plan_only = values.remove("do").is_some_and(|what| what == "plan");
    values.retain(|_, value| !value.trim().is_empty());
    match cluster_service
        .start(&name, &values, plan_only, &guest)
        .await
    {
        Ok(started) => {
            let mut query = String::new();
            if plan_only {
                // The page of the plan can carry it out.
                let mut words = url::form_urlencoded::Serializer::new(String::new());
                words.append_pair("operation", &name).extend_pairs(&values);
                query = format!("?{}", words.finish());
            }
            show_result(started, &query, &uri, &guest)
        }
        Err(why) => error_page(&uri, &guest, why),
    }
}

pub(super) async fn run(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    Path((id, verb)): Path<(String, String)>,
    uri: Uri,
) -> Response {
    let done = match verb.as_str() {
        "cancel" => cluster_service.cancel(&id).await.map(|()| StartedRun {
            run: Some(id),
            exit_code: None,
            said: None,
        }),
        "resume" => cluster_service.resume(&id, &guest).await,
        _ => Err(unknown()),
    };
    match done {
        Ok(started) => show_result(started, "", &uri, &guest),
        Err(why) => error_page(&uri, &guest, why),
    }
}

pub(super) async fn schedule(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    Path((name, verb)): Path<(String, String)>,
    uri: Uri,
) -> Response {
    let by = guest.name.clone();
    let done = match verb.as_str() {
        "run" => {
            cluster_service
                .update_schedule(&name, |memory| memory.asked = Some(by.clone()))
                .await
        }
        "pause" => {
            cluster_service
                .update_schedule(&name, |memory| memory.paused = Some(by.clone()))
                .await
        }
        "resume" => {
            cluster_service
                .update_schedule(&name, |memory| memory.paused = None)
                .await
        }
        _ => Err(unknown()),
    };
    match done {
        Ok(()) => Redirect::to("/schedules").into_response(),
        Err(why) => error_page(&uri, &guest, why),
    }
}

pub(super) async fn healing(
    State(cluster_service): State<Arc<ClusterService>>,
    Extension(guest): CurrentUser,
    Path(verb): Path<String>,
    uri: Uri,
    Form(mut typed): FormFields,
) -> Response {
    typed.retain(|_, value| !value.trim().is_empty());
    let node = typed.remove("node");
    let done = match verb.as_str() {
        "pause" => {
            let minutes = typed
                .get("minutes")
                .map(|text| text.trim().parse::<u32>())
                .transpose();
            match minutes {
                Ok(minutes) => {
                    let why = typed.remove("why").unwrap_or_default();
                    let pause = PauseBody::new(node, minutes, why).pause(&guest);
                    cluster_service.pause_healing(&pause).await
                }
                Err(_) => Err(ApiError(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    "minutes must be a number".to_owned(),
                )),
            }
        }
        "resume" => {
            cluster_service
                .resume_healing(node.map(PauseScope::Node).as_ref())
                .await
        }
        _ => Err(unknown()),
    };
    match done {
        Ok(()) => Redirect::to("/healing").into_response(),
        Err(why) => error_page(&uri, &guest, why),
    }
}
