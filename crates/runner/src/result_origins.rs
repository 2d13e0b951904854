//! Which variables and groups of a run follow from the results of its tasks.
//!
//! The answer comes from the names that a task and its variables mention, not from what was
//! evaluated: a condition that stops early on one host may reach a result on another.

use super::batch::{PlayBatch, TaskSection};
use super::run_state::lock;
use super::task_result::TaskEffect;
use super::written_names::{add_names, follow_names, list_inputs};
use kopsrun_language::playbook::{Play, Task};
use kopsrun_language::template::Templar;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Default)]
pub(super) struct ResultOrigins {
    /// Registered variables, and the variables and groups that are known to follow from results.
    results: HashSet<String>,
    /// The tasks that have set each variable, by their ids.
    setters: HashMap<String, HashMap<u64, Arc<Task>>>,
}

impl ResultOrigins {
    pub(super) fn add_result(&mut self, name: &str) {
        if !self.results.contains(name) {
            self.results.insert(name.to_owned());
        }
    }

    pub(super) fn is_result(&self, name: &str) -> bool {
        self.results.contains(name)
    }

    fn add_setter(&mut self, name: &str, task: &Arc<Task>) {
        let tasks = self.setters.entry(name.to_owned()).or_default();
        tasks.entry(task.id).or_insert_with(|| Arc::clone(task));
    }

    /// Returns true if a result may decide where `task` runs, or with which arguments. `templar`
    /// has the variables of that task.
    pub(super) fn depends_on_result(&self, play: &Play, task: &Task, templar: &Templar) -> bool {
        let mut pending = list_inputs(task);
        add_names(&play.hosts.value, &mut pending);

        let list_setter_inputs = |name: &str| {
            let setters = self.setters.get(name).into_iter();
            let tasks = setters.flat_map(|setters| setters.values());
            tasks.flat_map(|setter| list_inputs(setter)).collect()
        };
        let names = follow_names(pending, templar, list_setter_inputs);
        names.iter().any(|name| self.results.contains(name))
    }
}

impl PlayBatch {
    /// Notes where the variables or the group of an effect come from.
    pub(super) fn note_origin(&self, effect: &TaskEffect, task: &Arc<Task>, section: TaskSection) {
        // Only a change leads to a handler, and only a failure to a rescue section.
        let is_reaction = task.handler || section.in_rescue;
        let mut origins = lock(&self.run.store.origins);
        match effect {
            TaskEffect::Set(vars) | TaskEffect::Included { vars, .. } => {
                for name in vars.keys() {
                    if is_reaction {
                        origins.add_result(name);
                    } else {
                        origins.add_setter(name, task);
                    }
                }
            }
            TaskEffect::GroupBy {
                group,
                parents,
                follows_result,
            } if is_reaction || *follows_result => {
                let groups = parents.iter().chain([group]);
                groups
                    .filter(|name| *name != "all")
                    .for_each(|name| origins.add_result(name));
            }
            _ => {}
        }
    }
}
