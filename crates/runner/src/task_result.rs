//! What came of one call of a module or action.

use super::transport::TransportError;
use indexmap::IndexMap;
use kopsrun_journal::{DelegateHost, ResultDetail};
use kopsrun_language::inventory::HostName;
use kopsrun_language::playbook::{RoleCall, Task};
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::value::{Key, Value, write};
use serde_json::{Map, Value as Json};
use std::sync::Arc;

/// The result of one call, as `register` sees it, and what else it does to what the run knows.
#[derive(Default)]
pub struct TaskResult {
    pub result: Map<String, Json>,
    pub(super) effects: Vec<TaskEffect>,
    /// What to do about a failure, and where it comes from.
    pub fault: Option<Diagnostic>,
    /// The host couldn't be worked on.
    pub unreachable: bool,
    /// The task couldn't begin.
    pub unready: bool,
    pub delegate: DelegateHost,
    /// How much of the result is for people.
    pub detail: ResultDetail,
    /// The result must not be shown.
    pub no_log: bool,
    /// Handlers to notify, rendered.
    pub notify: Vec<String>,
    /// Shown instead of the result: what `debug` says.
    pub said: Option<String>,
    /// Why it failed in kopsrun's words, where `msg` has Ansible's.
    pub explanation: Option<String>,
    /// `ansible_facts` where the playbook made them. Unlike JSON, each text knows whether it is the operator's.
    pub own_facts: Option<Value>,
    /// The same for each of the `results` of a loop.
    pub own_facts_of_items: Vec<Option<Value>>,
}

/// What a call does to what the run knows.
pub(super) enum TaskEffect {
    /// Facts of the host (or of the one delegated to), kept in the cache of facts.
    Facts(IndexMap<String, Value>),
    /// `set_fact`.
    Set(IndexMap<String, Value>),
    /// `include_vars`.
    Included {
        vars: IndexMap<String, Value>,
        /// They came from a host. Like facts, they don't count in the settings of connections.
        is_data: bool,
    },
    /// `group_by`.
    GroupBy {
        group: String,
        parents: Vec<String>,
        /// The result of a task may have decided that the host joins.
        follows_result: bool,
    },
    Include(DynamicInclude),
}

/// A dynamic include that a host wants.
pub(super) struct DynamicInclude {
    pub task: Arc<Task>,
    pub what: IncludeWhat,
    /// Variables of the loop.
    pub locals: IndexMap<String, Value>,
    /// The label of the loop's item.
    pub label: Option<String>,
    /// `no_log`.
    pub hidden: bool,
}

/// What is included; equal ones of several hosts run together.
#[derive(Clone, Debug)]
pub(super) enum IncludeWhat {
    /// A file that isn't there.
    Missing(Diagnostic),
    Tasks(std::path::PathBuf),
    Role(RoleCall),
}

impl IncludeWhat {
    /// True when both bring in the same.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Missing(a), Self::Missing(b)) => a.message == b.message,
            (Self::Tasks(a), Self::Tasks(b)) => a == b,
            (Self::Role(a), Self::Role(b)) => a == b,
            _ => false,
        }
    }
}

/// Why there is no result of the call's own.
pub(super) enum TaskProblem {
    /// The task fails on this host.
    Failed(Diagnostic),
    /// The task can't even begin, because a condition or an argument can't be rendered: no item after this one runs.
    Unready(Diagnostic),
    Lost(TransportError),
}

impl From<Diagnostic> for TaskProblem {
    fn from(fault: Diagnostic) -> Self {
        Self::Failed(fault)
    }
}

impl From<TransportError> for TaskProblem {
    fn from(lost: TransportError) -> Self {
        Self::Lost(lost)
    }
}

impl TaskResult {
    pub(super) fn ok() -> Self {
        Self::default()
    }

    pub fn changed(changed: bool) -> Self {
        Self::default().with("changed", changed)
    }

    pub fn failed(message: impl Into<String>) -> Self {
        Self::default()
            .with("failed", true)
            .with("msg", message.into())
    }

    pub(super) fn skipped(reason: &str) -> Self {
        Self::default()
            .with("changed", false)
            .with("skipped", true)
            .with("skip_reason", reason)
    }

    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.result.insert(name.to_owned(), value.into());
        self
    }

    /// With variables that an action on the controller has made as its `ansible_facts`.
    #[must_use]
    pub(super) fn with_own_facts(mut self, vars: &IndexMap<String, Value>) -> Self {
        let vars = vars.iter();
        let vars = vars.map(|(name, value)| (Key(Value::name(name)), value.clone()));
        let facts = Value::dict(vars.collect());
        self = self.with("ansible_facts", facts.to_json());
        self.own_facts = Some(facts);
        self
    }

    /// The result as templates see it: data, never a template. The exception is Ansible's `_ACTION_WITH_CLEAN_FACTS`:
    /// the variables of `include_vars` and `set_fact` are in it what they are outside of it.
    pub(super) fn to_value(&self) -> Value {
        let restore = |result: &Value, facts: Option<&Value>| {
            if let (Value::Dict(entries), Some(facts)) = (result, facts) {
                write(entries).insert("ansible_facts".into(), facts.clone());
            }
        };
        let value = Value::from_json(&Json::Object(self.result.clone()));
        restore(&value, self.own_facts.as_ref());
        let items = value.get("results").and_then(|items| items.iterate().ok());
        for (item, facts) in items.iter().flatten().zip(&self.own_facts_of_items) {
            restore(item, facts.as_ref());
        }
        value
    }

    /// Gives `msg` the words that playbooks match on. What it said before is for people.
    #[must_use]
    fn with_words(mut self, words: Option<impl Into<Json>>) -> Self {
        if let Some(words) = words {
            let own = self.result.insert("msg".to_owned(), words.into());
            self.explanation = own.and_then(|own| own.as_str().map(str::to_owned));
        }
        self
    }

    #[must_use]
    pub(super) fn effect(mut self, effect: TaskEffect) -> Self {
        self.effects.push(effect);
        self
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.result.get(name).and_then(Json::as_bool) == Some(true)
    }

    /// `failed_when` decides where it was asked, also over retries that ran out.
    pub fn is_failed(&self) -> bool {
        match self.result.get("failed_when_result") {
            Some(Json::Bool(decided)) => *decided,
            _ => self.flag("failed"),
        }
    }

    pub(super) fn is_skipped(&self) -> bool {
        self.flag("skipped")
    }

    pub(super) fn is_changed(&self) -> bool {
        self.flag("changed")
    }

    /// A problem as a result.
    pub(super) fn from_problem(problem: TaskProblem) -> Self {
        match problem {
            TaskProblem::Failed(fault) => {
                let mut done =
                    Self::failed(fault.message.clone()).with_words(fault.words.as_deref());
                if !fault.undefined {
                    done = done.with("changed", false);
                }
                done.fault = Some(fault);
                done
            }
            // Ansible says nothing of `changed` then.
            TaskProblem::Unready(fault) => Self {
                unready: true,
                fault: Some(fault.clone()),
                ..Self::failed(fault.message)
            },
            TaskProblem::Lost(lost) if lost.reachable => {
                let mut fault = Diagnostic::new(lost.message);
                fault.hints = lost.hints;
                fault.words = lost.words.map(Into::into);
                Self::from_problem(TaskProblem::Failed(fault))
            }
            TaskProblem::Lost(lost) => {
                let mut done = Self::default()
                    .with("changed", false)
                    .with("unreachable", true)
                    .with("msg", lost.message.clone())
                    .with_words(lost.words);
                let mut fault = Diagnostic::new(lost.message);
                fault.hints = lost.hints;
                done.fault = Some(fault);
                done.unreachable = true;
                done
            }
        }
    }

    /// From what a module said.
    pub(super) fn from_outcome(outcome: host::ModuleOutcome) -> Self {
        let mut result = outcome.data;
        let words = result.shift_remove(host::ANSIBLE_WORDS);
        result.insert("changed".to_owned(), outcome.changed.into());
        if outcome.failed {
            result.insert("failed".to_owned(), true.into());
        }
        if outcome.skipped {
            result.insert("skipped".to_owned(), true.into());
        }
        Self {
            result,
            ..Self::default()
        }
        .with_words(words)
    }
}

/// The result of a task on one host, loop and all.
pub(super) struct HostTaskResult {
    pub host: HostName,
    pub done: TaskResult,
    /// The task has a loop that ran.
    pub looped: bool,
    /// Effects with the host that they are for.
    /// With `delegate_facts` also whose they are; else they are the host's, or with `run_once` everybody's.
    pub(super) effects: Vec<(Option<HostName>, TaskEffect)>,
    pub ignored: bool,
    /// Unreachable, but the task says that the host stays.
    pub stays: bool,
}

impl HostTaskResult {
    /// Nothing yet.
    pub(super) fn for_host(host: &HostName) -> Self {
        Self {
            host: host.clone(),
            done: TaskResult::ok(),
            looped: false,
            effects: Vec::new(),
            ignored: false,
            stays: false,
        }
    }
}
