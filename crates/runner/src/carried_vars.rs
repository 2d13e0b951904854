//! What a task has set so far, for its own conditions and for the next items of its loop.

use super::task_result::TaskEffect;
use indexmap::IndexMap;
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;

#[derive(Default)]
pub(super) struct CarriedVars {
    /// Kept apart: a host's answer to one item must not say how the next item connects.
    facts: IndexMap<String, Value>,
    pub vars: IndexMap<String, Value>,
}

impl CarriedVars {
    pub(super) fn add(&mut self, effect: &TaskEffect) {
        match effect {
            TaskEffect::Facts(vars)
            | TaskEffect::Included {
                vars,
                is_data: true,
            } => self.facts.extend(vars.clone()),
            TaskEffect::Set(vars) | TaskEffect::Included { vars, .. } => {
                self.vars.extend(vars.clone());
            }
            TaskEffect::GroupBy { .. } | TaskEffect::Include(_) => {}
        }
    }

    /// Templates that see these variables above those of `templar`.
    pub(super) fn above(&self, templar: &Templar) -> Templar {
        match (self.facts.is_empty(), self.vars.is_empty()) {
            (true, true) => templar.clone(),
            (true, false) => templar.with_locals(self.vars.clone()),
            (false, _) => templar
                .with_facts(self.facts.clone())
                .with_locals(self.vars.clone()),
        }
    }
}
