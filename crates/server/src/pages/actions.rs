//! What the buttons of pages do. Each ends with the page that shows what came of it.

use super::request::PageRequest;
use crate::api::healing::PauseBody;
use crate::service::{ApiError, StartedRun};
use axum::extract::{Form, Path};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use kopsrun_healing::policy::PauseScope;
use minijinja::context;
use std::collections::BTreeMap;

type FormFields = Form<BTreeMap<String, String>>;

fn unknown() -> ApiError {
    ApiError(StatusCode::NOT_FOUND, "unknown action".to_owned())
}

fn show_result(started: StartedRun, query: &str, back: &str, page: &PageRequest) -> Response {
    match started.run {
        Some(run) => Redirect::to(&format!("/runs/{run}{query}")).into_response(),
        None if started.exit_code == Some(0) => Redirect::to(back).into_response(),
        None => {
            let why = match started.exit_code {
                Some(code) => format!("The command failed with exit code {code}."),
                None => {
                    "The command has no run record yet. Check the Runs page in a moment.".to_owned()
                }
            };
            let more = context! { status => "Not completed", why => why, said => started.said };
            page.render("trouble.html", more)
        }
    }
}

pub(super) async fn start(
    page: PageRequest,
    Path(name): Path<String>,
    Form(mut values): FormFields,
) -> Response {
    let plan_only = values.remove("do").is_some_and(|what| what == "plan");
    let shown = values.remove("shown-plan");
    values.retain(|_, value| !value.trim().is_empty());
    match page
        .service
        .start(&name, &values, plan_only, shown.as_deref(), &page.user)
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
            let node = values
                .get("node")
                .map(|node| format!("/nodes/{}", node.trim()));
            let back = node.as_deref().unwrap_or("/");
            let mut offers = page.service.offers.iter();
            if started.run.is_some() && offers.any(|one| one.name == name && one.is_small_change())
            {
                return Redirect::to(back).into_response();
            }
            show_result(started, &query, back, &page)
        }
        Err(why) => page.render_error(why),
    }
}

pub(super) async fn run(page: PageRequest, Path((id, verb)): Path<(String, String)>) -> Response {
    let done = match verb.as_str() {
        "cancel" => page.service.cancel(&id).await.map(|()| StartedRun {
            run: Some(id),
            exit_code: None,
            said: None,
        }),
        "resume" => page.service.resume(&id, &page.user).await,
        _ => Err(unknown()),
    };
    match done {
        Ok(started) => show_result(started, "", "/", &page),
        Err(why) => page.render_error(why),
    }
}

pub(super) async fn schedule(
    page: PageRequest,
    Path((name, verb)): Path<(String, String)>,
) -> Response {
    let by = page.user.name.clone();
    let done = match verb.as_str() {
        "run" => {
            page.service
                .update_schedule(&name, |memory| memory.asked = Some(by.clone()))
                .await
        }
        "pause" => {
            page.service
                .update_schedule(&name, |memory| memory.paused = Some(by.clone()))
                .await
        }
        "resume" => {
            page.service
                .update_schedule(&name, |memory| memory.paused = None)
                .await
        }
        _ => Err(unknown()),
    };
    match done {
        Ok(()) => Redirect::to("/schedules").into_response(),
        Err(why) => page.render_error(why),
    }
}

pub(super) async fn healing(
    page: PageRequest,
    Path(verb): Path<String>,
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
                    let pause = PauseBody::new(node, minutes, why).pause(&page.user);
                    page.service.pause_healing(&pause).await
                }
                Err(_) => Err(ApiError(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    "minutes must be a number".to_owned(),
                )),
            }
        }
        // Always one pause: without a scope all would end.
        "resume" => match typed
            .get("scope")
            .map(|text| serde_json::from_str::<PauseScope>(text))
        {
            Some(Ok(scope)) => page.service.resume_healing(Some(&scope)).await,
            _ => Err(ApiError::invalid_request("the pause to end is not named")),
        },
        _ => Err(unknown()),
    };
    match done {
        Ok(()) => Redirect::to("/healing").into_response(),
        Err(why) => page.render_error(why),
    }
}
