//! The list of runs, and one run.

use super::request::{PageRequest, SHORT};
use super::{format, timeline};
use crate::run_details::{RunDetails, RunRow};
use axum::extract::Path;
use axum::response::Response;
use kopsrun_operations::apply;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_steps::host_key::UnconfirmedKey;
use minijinja::value::Serde;
use minijinja::{Value, context};

/// Runs in the list.
const LATEST: usize = 200;

pub(super) async fn list(page: PageRequest) -> Response {
    let (search, state) = (page.parameter("q"), page.parameter("state"));
    let is_filtered = !search.is_empty() || !state.is_empty();
    let most = if is_filtered { usize::MAX } else { LATEST + 1 };
    let mut runs = match page
        .service
        .list_runs(most, state == "plan", &page.user)
        .await
    {
        Ok(runs) => runs,
        Err(why) => return page.render_error(why),
    };
    runs.retain(|run| matches_filter(run, search, state));
    let has_more = runs.len() > LATEST;
    runs.truncate(LATEST);
    let values = context! {
        runs => Serde(&runs), search => search, state => state, has_more => has_more,
    };
    page.render("runs.html", values)
}

/// Every word has to occur in what the list shows of the run, or in its id.
fn matches_filter(run: &RunRow, search: &str, state: &str) -> bool {
    let is_in_state = match state {
        "" => true,
        "plan" => run.plan_only,
        "unsuccessful" => !["done", "running"].contains(&run.state),
        state => run.state == state,
    };
    let line = format::shorten_command(&run.line);
    let text = format!("{line} {} {}", run.by, run.id).to_lowercase();
    let search = search.to_lowercase();
    is_in_state && search.split_whitespace().all(|word| text.contains(word))
}

pub(super) async fn show(page: PageRequest, Path(id): Path<String>) -> Response {
    let mut details = match page.service.run(&id, &page.user).await {
        Ok(details) => details,
        Err(why) => return page.render_error(why),
    };
    // Whoever has watched a run end looks at the cluster next.
    if let Some(at) = details.run.end_of_changes() {
        page.service.cluster_cache.refresh_after(at);
        page.service.drift_cache.refresh_after(at);
    }
    // For each play: its tasks keep their numbers, by which the browser knows those that are open.
    let mut hidden = vec![0; details.plays.len()];
    if !page.wants_all() {
        let mut room = SHORT;
        for (play, over) in details.plays.iter_mut().zip(&mut hidden).rev() {
            *over = play.tasks.len().saturating_sub(room);
            play.tasks.drain(..*over);
            room -= play.tasks.len();
        }
    }
    let timelines = timeline::draw_timelines(&details);
    let key = UnconfirmedKey::from_record(&page.service.site.runs.entry(&details.run.id));
    let again = apply_plan_form(&page, &details, key.is_some());
    details.run.line = format::shorten_command(&details.run.line);
    let plays = std::mem::take(&mut details.plays);
    let values = context! {
        run => Serde(&details),
        plays => Serde(&plays),
        timelines => Serde(timelines),
        earlier => hidden.iter().sum::<usize>(),
        hidden => hidden,
        again => again,
        key => Serde(&key),
    };
    page.render("run.html", values)
}

/// What carries out the plan that this run has shown: the values are in the address, and have to be those of the plan.
/// With `has_new_key` the form only confirms a host key and plans again, so a refused plan has one too.
fn apply_plan_form(page: &PageRequest, details: &RunDetails, has_new_key: bool) -> Option<Value> {
    let mut values = page.query.clone();
    let name = values.remove("operation")?;
    let offer = page.service.offers.iter().find(|one| one.name == name)?;
    let is_host = |host: &str| page.service.site.inventory.has_host(host);
    let planned = offer.command_line(&values, true, is_host).ok()?;
    let same = format!("{} ", details.run.line).starts_with(&format!("{} ", planned.join(" ")));
    let has_plan = match name.as_str() {
        apply::COMMAND => details.exit_code == Some(apply::DRIFT_CODE),
        _ => details.exit_code == Some(0),
    };
    // A patch may have nothing to install, and a recovery nothing to do.
    let mut plans = details.earlier_plans.iter().chain(&details.plan);
    let has_work = name == apply::COMMAND || plans.any(|plan| !plan.steps.is_empty());
    let is_offered = has_new_key || has_plan && has_work;
    (same && is_offered).then(|| context! { name => name, values => values })
}
