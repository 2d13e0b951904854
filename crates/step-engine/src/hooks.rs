//! Hooks: the operator's task files or roles that run on each node before and after it is changed. They can
//! notify a load balancer, check an application or install system updates.

use crate::cluster_site::ClusterSite;
use crate::step::StepDefinition;
use crate::variables::{KOPSRUN_AFTER_NODE, KOPSRUN_BEFORE_NODE};
use crate::{OperationError, PlanPart, RunContext, tagged_playbook};
use kopsrun_journal::RecordedRun;
use kopsrun_runner::PlaybookRequest;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The task files or roles of `--before-node` and `--after-node`. The paths are absolute, because a run may
/// be resumed from another directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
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
    pub fn file(&self, moment: HookMoment) -> Option<&PathBuf> {
        match moment {
            HookMoment::Before => self.before.as_ref(),
            HookMoment::After => self.after.as_ref(),
        }
    }

    /// Returns these hooks, and those that the inventory has for `host` at the `moments` that no
    /// option sets. The inventory's run only around a node's time out of service: the first never on
    /// an empty machine, and the second never on one that has left.
    pub fn with_inventory(
        &self,
        moments: &[HookMoment],
        site: &ClusterSite,
        host: &str,
    ) -> Result<Self, OperationError> {
        let mut hooks = self.clone();
        for moment in moments {
            let (file, variable) = match moment {
                HookMoment::Before => (&mut hooks.before, KOPSRUN_BEFORE_NODE),
                HookMoment::After => (&mut hooks.after, KOPSRUN_AFTER_NODE),
            };
            if file.is_none() && site.inventory.has_host(host) {
                let path = site.variable(host, variable)?;
                *file = path.map(|path| site.resolve_path(host, &path));
            }
        }
        Ok(hooks)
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
        for moment in HookMoment::BOTH {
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

        let host = hook_variables.host;
        let playbook =
            play_of(file, moment, host, self.machine_is_off, &cx.run).map_err(|error| {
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
    let Some(file) = hooks.file(moment) else {
        return PlanPart::default();
    };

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
        .sentence(format!("run {} on {host}", file.display()));
    PlanPart::from_steps([step.bind_context(&Arc::new(hook))])
}

/// Works like [`plan_part`], with the inventory's hook if no option sets one.
pub fn plan_with_inventory(
    hooks: &HookFiles,
    moment: HookMoment,
    cx: &RunContext,
    operation: &'static str,
    host: &str,
) -> PlanPart {
    // The check has refused a variable that can't be read.
    let all = hooks.with_inventory(&[moment], &cx.site, host);
    plan_part(all.as_ref().unwrap_or(hooks), moment, cx, operation, host)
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
    pub const BOTH: [Self; 2] = [Self::Before, Self::After];

    pub fn word(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

/// Writes a play that imports `file` into the run record, and returns its path. A directory is a
/// role. The play does not set `become`: tasks that need root set it themselves.
fn play_of(
    file: &Path,
    moment: HookMoment,
    host: &str,
    is_off: bool,
    run: &RecordedRun,
) -> std::io::Result<PathBuf> {
    // Nodes that are changed in parallel may have different hooks.
    let name = FileName::made_of(&format!("{}-node-{host}.yml", moment.word())).to_string();
    let task = if file.is_dir() {
        json!({ "import_role": { "name": file } })
    } else {
        json!({ "import_tasks": file })
    };
    let mut play = json!([{
        "name": format!("--{}-node", moment.word()),
        "hosts": "all",
        "tasks": [task],
    }]);
    if is_off {
        play[0]["gather_facts"] = json!(false);
        play[0]["ignore_unreachable"] = json!(true);
    }

    run.write_file(&name, play.to_string().as_bytes())?;
    Ok(run.dir().entry(&name))
}
