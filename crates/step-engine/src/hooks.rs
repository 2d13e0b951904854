//! Hooks: the operator's task files that run on each node before and after it is changed. They can
//! notify a load balancer, check an application or install system updates.

use crate::step::StepDefinition;
use crate::{OperationError, PlanPart, RunContext, tagged_playbook};
use kopsrun_journal::RecordedRun;
use kopsrun_runner::PlaybookRequest;
use kopsrun_safe_types::foreign::JoinName;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The task files of `--before-node` and `--after-node`. The paths are absolute, because a run may
/// be resumed from another directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookFiles {
    pub before: Option<PathBuf>,
    pub after: Option<PathBuf>,
    /// True if the machine is powered off, so only tasks that are delegated to other hosts can run.
    #[serde(skip)]
    pub machine_is_off: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookMoment {
    Before,
    After,
}

/// The variables of the tasks: `kopsrun_operation`, `kopsrun_node` and `kopsrun_step`.
#[derive(Debug, Clone, Copy)]
pub struct HookVariables<'a> {
    pub operation: &'a str,
    /// The host, as the inventory names it.
    pub host: &'a str,
    pub step: &'a str,
}

impl HookFiles {
    fn file(&self, moment: HookMoment) -> Option<&PathBuf> {
        match moment {
            HookMoment::Before => self.before.as_ref(),
            HookMoment::After => self.after.as_ref(),
        }
    }

    /// Checks both files, so that a mistake in them shows before anything is changed.
    pub fn check(
        &self,
        cx: &RunContext,
        operation: &str,
        host: &str,
    ) -> Result<(), OperationError> {
        let variables = HookVariables {
            operation,
            host,
            step: "",
        };
        for moment in [HookMoment::Before, HookMoment::After] {
            if let Some(request) = self.request(moment, cx, variables)? {
                tagged_playbook::check(request)?;
            }
        }
        Ok(())
    }

    /// Runs the file of `moment` on the node, if there is one. Fails if one of its tasks fails.
    pub async fn run(
        &self,
        moment: HookMoment,
        cx: &RunContext,
        hook_variables: HookVariables<'_>,
    ) -> Result<(), OperationError> {
        let Some(request) = self.request(moment, cx, hook_variables)? else {
            return Ok(());
        };

        let what = format!("--{}-node", moment.word());
        let unreached = if self.machine_is_off {
            tagged_playbook::UnreachedDelegate::Fails
        } else {
            tagged_playbook::UnreachedDelegate::AsThePlaySays
        };
        tagged_playbook::play(
            &cx.site,
            &cx.run,
            &request,
            hook_variables.host,
            &what,
            unreached,
        )
        .await
    }

    fn request(
        &self,
        moment: HookMoment,
        cx: &RunContext,
        hook_variables: HookVariables<'_>,
    ) -> Result<Option<PlaybookRequest>, OperationError> {
        let Some(file) = self.file(moment) else {
            return Ok(None);
        };

        let playbook = play_of(file, moment, self.machine_is_off, &cx.run).map_err(|error| {
            OperationError::new(format!(
                "the playbook for the hook can't be written: {error}"
            ))
        })?;

        let variables = tagged_playbook::vars([
            ("kopsrun_operation", json!(hook_variables.operation)),
            ("kopsrun_node", json!(hook_variables.host)),
            ("kopsrun_step", json!(hook_variables.step)),
        ]);
        let mut request =
            tagged_playbook::request(&cx.site, playbook, hook_variables.host, variables);
        request.host_is_off = self.machine_is_off;
        Ok(Some(request))
    }
}

/// A hook as a step of an operation. It runs once in each run.
struct HookStep {
    hooks: HookFiles,
    moment: HookMoment,
    cx: RunContext,
    operation: &'static str,
    host: String,
}

/// Returns the step that runs the hook of `moment`, or an empty part if the operator gave no file
/// for it. Call [`HookFiles::check`] first.
pub fn plan_part(
    hooks: &HookFiles,
    moment: HookMoment,
    cx: &RunContext,
    operation: &'static str,
    host: &str,
) -> PlanPart {
    if hooks.file(moment).is_none() {
        return PlanPart::default();
    }

    let hook = HookStep {
        hooks: hooks.clone(),
        moment,
        cx: cx.clone(),
        operation,
        host: host.to_owned(),
    };

    let word = moment.word();
    let step = StepDefinition::once(hook.hook_variables().step, HookStep::run_tasks)
        .title(format!("Run the --{word}-node tasks on {host}"))
        .sentence(format!("run the task file of --{word}-node on {host}"));
    PlanPart::from_steps([step.bind_context(&Arc::new(hook))])
}

impl HookStep {
    fn hook_variables(&self) -> HookVariables<'_> {
        HookVariables {
            operation: self.operation,
            host: &self.host,
            step: match self.moment {
                HookMoment::Before => "before-node",
                HookMoment::After => "after-node",
            },
        }
    }

    async fn run_tasks(&self) -> Result<String, OperationError> {
        let variables = self.hook_variables();
        self.hooks.run(self.moment, &self.cx, variables).await?;
        Ok("tasks completed".to_owned())
    }
}

impl HookMoment {
    fn word(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

/// Writes a play that imports `file` into the run record, and returns its path. The play does not
/// set `become`: tasks that need root set it themselves.
fn play_of(
    file: &Path,
    moment: HookMoment,
    is_off: bool,
    run: &RecordedRun,
) -> std::io::Result<PathBuf> {
    let name = format!("{}-node.yml", moment.word());
    let path = run.dir().entry(&name);
    let mut play = json!([{
        "name": format!("--{}-node", moment.word()),
        "hosts": "all",
        "tasks": [{ "import_tasks": file }],
    }]);
    if is_off {
        play[0]["gather_facts"] = json!(false);
        play[0]["ignore_unreachable"] = json!(true);
    }

    let text = play.to_string();
    // Write it only once: nodes that are changed in parallel read it at the same time.
    if !fs::read(&path).is_ok_and(|existing| existing == text.as_bytes()) {
        run.write_file(&name, text.as_bytes())?;
    }
    Ok(path)
}
