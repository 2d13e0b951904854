//! Loops: the items of a task, one turn for each, and what came of them together.

use super::carried_vars::CarriedVars;
use super::host_task::HostTask;
use super::keywords::{as_text, boolean, condition, number, render};
use super::report::LoopReport;
use super::task_result::{HostTaskResult, TaskEffect, TaskProblem, TaskResult};
use super::task_variables::fault;
use futures::StreamExt;
use indexmap::IndexMap;
use kopsrun_language::inventory::InventoryVar;
use kopsrun_language::playbook::TaskLoop;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;
use serde_json::Value as Json;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

impl HostTask {
    /// Runs the task for every item.
    pub(super) async fn over_items(
        &self,
        looping: &TaskLoop,
        templar: &Templar,
        host_done: &mut HostTaskResult,
        started: Instant,
    ) {
        let prepared = self
            .render_loop_control(looping, templar)
            .and_then(|looping| {
                let items = self.items(&looping, templar)?;
                Ok((looping, items))
            });
        let (looping, items) = match prepared {
            Ok((looping, items)) => (looping, items),
            Err(fault) => {
                // A condition that doesn't need the item may say that the loop doesn't matter.
                let done = match self.skip(templar) {
                    Ok(Some(skipped)) => skipped,
                    _ if looping.lookup.is_some() && !fault.undefined => {
                        let exception = fault.message.clone();
                        TaskResult::from_problem(TaskProblem::Unready(fault))
                            .with("exception", exception)
                    }
                    _ => TaskResult::from_problem(TaskProblem::Unready(fault)),
                };
                return self.finish(host_done, done, templar, None, started);
            }
        };
        if items.is_empty() {
            let done = TaskResult::ok()
                .with("changed", false)
                .with("skipped", true)
                .with("skipped_reason", "No items in the list")
                .with("results", Json::Array(Vec::new()));
            return self.finish(host_done, done, templar, None, started);
        }
        let looping = &*looping;
        let pause = looping
            .pause
            .as_ref()
            .and_then(|var| number(&render(templar, var).ok()?));
        let mut turns = Vec::new();
        // What items set and register is seen by the items after them.
        let mut carried = CarriedVars::default();
        let mut queued = self.pipeline_items(looping, templar, &items);
        for index in 0..items.len() {
            if index > 0
                && let Some(pause) = pause
                && self.batch.run.request.shadow.is_none()
            {
                tokio::time::sleep(Duration::from_secs_f64(pause.max(0.0))).await;
            }
            let known = carried.above(templar);
            let done = match &mut queued {
                Some(calls) => calls.next().await.flatten(),
                None => None,
            };
            if done.is_none() {
                // This item, and so perhaps those after it, may depend on the result of the one before.
                queued = None;
            }
            let mut turn = match self.run_item(looping, &known, &items, index, done).await {
                Ok(turn) => turn,
                // The task as a whole fails, as in Ansible: what earlier items gave is lost.
                Err(done) => return self.finish(host_done, done, templar, None, started),
            };
            self.carry_over_vars(&turn, &mut carried);
            let over = self.is_over(looping, templar, &carried, &items, index, &mut turn);
            turns.push(turn);
            if over {
                break;
            }
        }
        collect(host_done, turns);
        LoopReport {
            attempt: self,
            duration: started.elapsed(),
        }
        .report_result(host_done);
    }

    /// The loop with the names of its variables rendered.
    fn render_loop_control<'a>(
        &self,
        looping: &'a TaskLoop,
        templar: &Templar,
    ) -> Result<Cow<'a, TaskLoop>, Diagnostic> {
        let is_template = |name: &str| name.contains("{{");
        let names = [Some(&looping.var), looping.index_var.as_ref()];
        if !names.into_iter().flatten().any(|name| is_template(name)) {
            return Ok(Cow::Borrowed(looping));
        }
        let name = |var: InventoryVar| {
            let name = render(templar, &var)?;
            // The items of a host would become settings, such as `ansible_ssh_executable`.
            if name.holds_untrusted() && !crate::distrust::is_plain_name(&as_text(&name)) {
                return Err(crate::distrust::refused_name(&as_text(&name)).at(&var.place));
            }
            Ok(Arc::from(as_text(&name)))
        };
        let (var, index_var) = looping.written_vars(&self.task.place);
        let mut named = looping.clone();
        named.var = name(var)?;
        named.index_var = index_var.map(name).transpose()?;
        Ok(Cow::Owned(named))
    }

    /// One turn of a loop, of a call that was `done` or is made here; the error is that the task can't begin with this item.
    #[expect(clippy::result_large_err, reason = "the other variant is larger")]
    async fn run_item(
        &self,
        looping: &TaskLoop,
        templar: &Templar,
        items: &[Value],
        index: usize,
        done: Option<TaskResult>,
    ) -> Result<HostTaskResult, TaskResult> {
        let item = &items[index];
        let locals = locals(looping, items, index, templar);
        let local = templar.with_locals(locals.clone());
        let started = Instant::now();
        let mut done = match done {
            Some(done) => done,
            None => self.run_with_retries(&local, &locals).await,
        };
        if done.unready {
            return Err(done);
        }
        let mut add = |name: &str, value: Json| done.result.insert(name.to_owned(), value);
        add(&looping.var, item.to_json());
        add("ansible_loop_var", (&*looping.var).into());
        if let Some(name) = &looping.index_var {
            add(name, index.into());
            add("ansible_index_var", (&**name).into());
        }
        if let Some(extended) = locals.get("ansible_loop") {
            add("ansible_loop", extended.to_json());
        }
        let label = match looping.label.as_ref().map(|label| {
            let seen = self.label_templar(&local, &done);
            render(&seen, label)
        }) {
            None => Ok(item.clone()),
            Some(label) => label,
        };
        let label = label.unwrap_or_else(|mut fault| {
            fault.message = format!("Failed to template loop_control.label: {}", fault.message);
            done.result.insert("failed".to_owned(), true.into());
            done.result
                .insert("msg".to_owned(), fault.message.clone().into());
            done.fault = Some(fault);
            // Nothing is included for an item that failed.
            let wanted = done.effects.len();
            done.effects
                .retain(|effect| !matches!(effect, TaskEffect::Include(_)));
            if done.effects.len() < wanted {
                done.result.shift_remove("changed");
            }
            item.clone()
        });
        // As Ansible prints it, which has been through JSON: a tuple is a list.
        let label = as_text(&Value::from_json(&label.to_json()));
        for effect in &mut done.effects {
            if let TaskEffect::Include(include) = effect {
                include.label = Some(label.clone());
            }
        }
        let mut turn = HostTaskResult::for_host(&self.host);
        self.finish(&mut turn, done, &local, Some(label), started);
        Ok(turn)
    }

    /// Templates for the label, which may use what this very item registers.
    fn label_templar(&self, templar: &Templar, done: &TaskResult) -> Templar {
        match &self.task.register {
            None => templar.clone(),
            Some(name) => {
                templar.with_locals(IndexMap::from([(name.to_string(), done.to_value())]))
            }
        }
    }

    /// Adds what an item set and registered.
    fn carry_over_vars(&self, turn: &HostTaskResult, carried: &mut CarriedVars) {
        for (_, effect) in &turn.effects {
            carried.add(effect);
        }
        if let Some(name) = &self.task.register {
            carried.vars.insert(name.to_string(), turn.done.to_value());
        }
    }

    /// True when `break_when` ends the loop after this item.
    fn is_over(
        &self,
        looping: &TaskLoop,
        templar: &Templar,
        carried: &CarriedVars,
        items: &[Value],
        index: usize,
        turn: &mut HostTaskResult,
    ) -> bool {
        if looping.break_when.is_empty() {
            return false;
        }
        let local = carried
            .above(templar)
            .with_locals(locals(looping, items, index, templar));
        for when in &looping.break_when {
            match condition(&local, when) {
                Ok(true) => {}
                Ok(false) => return false,
                Err(fault) => {
                    let done = &mut turn.done;
                    done.result.insert("failed".to_owned(), true.into());
                    done.result
                        .insert("msg".to_owned(), fault.message.clone().into());
                    done.fault = Some(fault);
                    return true;
                }
            }
        }
        true
    }

    /// The items of the loop.
    fn items(&self, looping: &TaskLoop, templar: &Templar) -> Result<Vec<Value>, Diagnostic> {
        let at = &looping.terms.place;
        let Some(lookup) = &looping.lookup else {
            let mut value = render(&templar.with_strict_undefined(), &looping.terms)?;
            if templar.settings().is_219() {
                value = crate::omitted::without_omitted(value);
            }
            return match list_of(&value) {
                Some(items) => Ok(items),
                None => Err(Diagnostic::new(format!(
                    "Invalid data passed to 'loop', it requires a list, got this instead: {}. Hint: If you passed a \
                     list/dict of just one element, try adding wantlist=True to your lookup invocation or use q/query \
                     instead of lookup.",
                    as_text(&value)
                ))
                .at(at)
                .hint("Wrap one item as `[item]`; convert a mapping to a list with `dict2items`.")),
            };
        };
        let short = lookup.rsplit('.').next().unwrap_or(lookup);
        let mut terms = if short == "first_found" {
            render_defined(templar, &looping.terms.value).unwrap_or_else(|| Value::list(Vec::new()))
        } else {
            render(
                &templar.with_strict_undefined(),
                &trim_terms(&looping.terms),
            )?
        };
        if templar.settings().is_219() {
            terms = crate::omitted::without_omitted(terms);
        }
        let terms = match (list_of(&terms), &terms) {
            (Some(items), _) => items,
            (None, _) if terms.is_mapping() => {
                mapping_terms(short, terms).map_err(|fault| fault.at(at))?
            }
            (None, _) => vec![terms],
        };
        let found = templar
            .lookup(lookup, terms, folder(&self.task.action))
            .map_err(|error| fault(error).at(at))?;
        Ok(found)
    }
}

/// Ansible strips the text after `with_NAME:` before it renders it.
fn trim_terms(terms: &InventoryVar) -> InventoryVar {
    let mut terms = terms.clone();
    if let Value::Str(text) = &mut terms.value {
        text.text = Arc::from(text.text.trim());
    }
    terms
}

/// Ansible gives a lookup the mapping after `with_NAME:` in place of its list of terms. Most lookups then go through the keys.
fn mapping_terms(lookup: &str, mapping: Value) -> Result<Vec<Value>, Diagnostic> {
    match lookup {
        "dict" => Ok(vec![mapping]),
        "random_choice" if !mapping.truthy() => Ok(Vec::new()),
        "flattened" | "indexed_items" | "list" | "random_choice" | "subelements" => {
            Err(Diagnostic::new(format!("with_{lookup} expects a list"))
                .hint("Convert a mapping to a list with `dict2items`."))
        }
        _ => {
            let entries = mapping.entries().unwrap_or_default();
            Ok(entries.into_keys().map(|key| key.0).collect())
        }
    }
}

/// The result of a loop from those of its turns.
fn collect(host_done: &mut HostTaskResult, turns: Vec<HostTaskResult>) {
    let any = |is: fn(&TaskResult) -> bool| turns.iter().any(|turn| is(&turn.done));
    let (changed, failed) = (any(TaskResult::is_changed), any(TaskResult::is_failed));
    let unreachable = turns.iter().any(|turn| turn.done.unreachable);
    let skipped = turns.iter().all(|turn| turn.done.is_skipped());
    let message = if failed {
        "One or more items failed"
    } else if skipped {
        "All items skipped"
    } else {
        "All items completed"
    };
    host_done.ignored = failed
        && turns
            .iter()
            .all(|turn| turn.ignored || !turn.done.is_failed());
    host_done.stays = unreachable
        && turns
            .iter()
            .all(|turn| turn.stays || !turn.done.unreachable);
    host_done.looped = true;
    let (mut results, mut notify, mut fault) = (Vec::new(), Vec::new(), None);
    let no_log = turns.iter().any(|turn| turn.done.no_log);
    let delegate = turns.last().map(|turn| turn.done.delegate.clone());
    let mut own_facts = Vec::new();
    for mut turn in turns {
        own_facts.push(turn.done.own_facts);
        host_done.effects.append(&mut turn.effects);
        notify.append(&mut turn.done.notify);
        fault = turn.done.fault.or(fault);
        results.push(Json::Object(turn.done.result));
    }
    let mut done = TaskResult::ok()
        .with("results", Json::Array(results))
        .with("skipped", skipped);
    for (name, holds) in [("unreachable", unreachable), ("failed", failed)] {
        if holds {
            done = done.with(name, true);
        }
    }
    done = done.with("msg", message).with("changed", changed);
    done.fault = fault;
    // As in Ansible, a failed item counts before an unreachable one.
    done.unreachable = unreachable && !failed;
    done.no_log = no_log;
    done.own_facts_of_items = own_facts;
    done.delegate = delegate.unwrap_or_default();
    if changed && !failed {
        done.notify = notify;
    }
    host_done.done = done;
}

/// What of a value can be rendered: names that aren't defined only drop the text that uses them.
fn render_defined(templar: &Templar, value: &Value) -> Option<Value> {
    match value {
        Value::List(items) => {
            let items = items.read().ok()?.clone();
            let items = items
                .iter()
                .filter_map(|item| render_defined(templar, item));
            Some(Value::list(items.collect()))
        }
        Value::Dict(entries) => {
            let entries = entries.read().ok()?.clone().into_iter();
            let entries =
                entries.filter_map(|(name, value)| Some((name, render_defined(templar, &value)?)));
            Some(Value::dict(entries.collect()))
        }
        other => templar.render(other).ok(),
    }
}

/// Where files are looked for that an action of this name works with.
fn folder(action: &str) -> &'static str {
    match action {
        _ if action.contains("template") => "templates",
        _ if action.contains("var") => "vars",
        _ => "files",
    }
}

/// What a lookup or `loop` takes as a list.
fn list_of(value: &Value) -> Option<Vec<Value>> {
    match value {
        Value::List(items) => items.read().ok().map(|items| items.clone()),
        Value::Tuple(items) => Some(items.to_vec()),
        Value::Object(object) if object.keys().is_none() => object.items(),
        _ => None,
    }
}

/// Variables of one turn of a loop.
pub(super) fn locals(
    looping: &TaskLoop,
    items: &[Value],
    index: usize,
    templar: &Templar,
) -> IndexMap<String, Value> {
    let mut locals = IndexMap::new();
    let number = |n: usize| Value::Int(i64::try_from(n).unwrap_or(i64::MAX));
    locals.insert("ansible_loop_var".to_owned(), Value::name(&looping.var));
    locals.insert(looping.var.to_string(), items[index].clone());
    if let Some(name) = &looping.index_var {
        locals.insert("ansible_index_var".to_owned(), Value::name(name));
        locals.insert(name.to_string(), number(index));
    }
    let flag = |var: &Option<InventoryVar>, default: bool| {
        var.as_ref()
            .and_then(|var| boolean(&render(templar, var).ok()?))
            .unwrap_or(default)
    };
    if flag(&looping.extended, false) {
        let count = items.len();
        let mut extended = vec![
            ("index", number(index + 1)),
            ("index0", number(index)),
            ("first", Value::Bool(index == 0)),
            ("last", Value::Bool(index + 1 == count)),
            ("length", number(count)),
            ("revindex", number(count - index)),
            ("revindex0", number(count - index - 1)),
        ];
        if flag(&looping.extended_allitems, true) {
            extended.push(("allitems", Value::list(items.to_vec())));
        }
        if let Some(next) = items.get(index + 1) {
            extended.push(("nextitem", next.clone()));
        }
        if let Some(previous) = index.checked_sub(1).and_then(|before| items.get(before)) {
            extended.push(("previtem", previous.clone()));
        }
        locals.insert("ansible_loop".to_owned(), Value::record(extended));
    }
    locals
}
