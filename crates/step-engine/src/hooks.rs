//! Hooks: the operator's task files, roles or playbooks that run on each node before and after it is changed. They can
//! notify a load balancer, check an application or install system updates.

use crate::cluster_site::ClusterSite;
use crate::step::StepDefinition;
use crate::variables::{KOPSRUN_AFTER_NODE, KOPSRUN_BEFORE_NODE};
use crate::{OperationError, PlanPart, RunContext, groups, tagged_playbook};
use kopsrun_journal::{EventSink, RecordedRun};
use kopsrun_language::inventory::UnknownNamePolicy;
use kopsrun_language::yaml;
use kopsrun_runner::{GatheringPolicy, PlayListing, PlaybookRequest};
use kopsrun_safe_types::foreign::{FileName, JoinName};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The task files, roles or playbooks of `--before-node` and `--after-node`. The paths are absolute, because a run may
/// be resumed from another directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct HookFiles {
    pub before: Option<PathBuf>,
    pub after: Option<PathBuf>,
    /// True if the machine is powered off, so only tasks that are delegated to other hosts can run.
    #[serde(skip)]
    pub machine_is_off: bool,
    /// True if `before` is the inventory's. Nobody has asked for it in this run, so it must not keep a
    /// dead machine in the cluster.
    #[serde(skip)]
    pub is_before_implicit: bool,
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
        hooks.is_before_implicit |= hooks.before != self.before;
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
                check_plays(&cx.site, &request)?;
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
        let host = hook_variables.host;
        match tagged_playbook::play(&cx.site, &cx.run, &request, host, &what, unreached).await {
            Err(why)
                if self.machine_is_off
                    && self.is_before_implicit
                    && moment == HookMoment::Before =>
            {
                let text = format!(
                    "{KOPSRUN_BEFORE_NODE} has failed for a machine that is powered off, so do the rest of its work yourself: {why}"
                );
                cx.warn(None, text);
                Ok(())
            }
            played => played,
        }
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
        let playbook = if is_playbook(file) {
            file.clone()
        } else {
            play_of(file, moment, host, self.machine_is_off, &cx.run).map_err(|error| {
                OperationError::new(format!(
                    "the playbook for the hook can't be written: {error}"
                ))
            })?
        };

        let variables = tagged_playbook::vars([
            ("kopsrun_operation", json!(hook_variables.operation)),
            ("kopsrun_node", json!(hook_variables.host)),
            ("kopsrun_step", json!(hook_variables.step)),
        ]);
        let mut request =
            tagged_playbook::request(&cx.site, playbook, hook_variables.host, variables);
        request.host_is_off = self.machine_is_off;
        if self.machine_is_off {
            request.facts.gathering = GatheringPolicy::Explicit;
        }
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

/// Returns the step that runs the hook of `moment`, or an empty part if there is none. Call
/// [`HookFiles::check`] first. The step's id ends with `suffix`, which tells the hosts of a plan apart.
pub fn plan_part(
    hooks: &HookFiles,
    moment: HookMoment,
    cx: &RunContext,
    operation: &'static str,
    host: &str,
    suffix: &str,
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
    let step = StepDefinition::once(&format!("{word}-node{suffix}"), HookStep::run_tasks)
        .title(format!("Run the --{word}-node tasks on {host}"))
        .sentence(format!("run {} on {host}", file.display()));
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
    pub const BOTH: [Self; 2] = [Self::Before, Self::After];

    pub fn word(self) -> &'static str {
        match self {
            Self::Before => "before",
            Self::After => "after",
        }
    }
}

/// Returns true if `file` is a list of plays. Any other file is taken for tasks, and is reported as
/// such if it can't be read.
fn is_playbook(file: &Path) -> bool {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let parsed = yaml::parse_one(&text, &file.into(), &mut Vec::new());
    let document = parsed.and_then(|node| node.value());
    document.is_ok_and(|document| {
        let first = &document.to_json()[0];
        let mut keys = first.as_object().into_iter().flatten().map(|(key, _)| key);
        keys.any(|key| key == "hosts" || key.ends_with("import_playbook"))
    })
}

/// Refuses a play that would never run. A hook is limited to its node, as with `--limit`.
fn check_plays(site: &ClusterSite, request: &PlaybookRequest) -> Result<(), OperationError> {
    let mut request = request.clone();
    request.limit = None;
    let listings = kopsrun_runner::list(&request);
    let listings = listings.map_err(|error| tagged_playbook::describe_faults(&error))?;

    let mut nodes = groups::control_planes_and_workers(site);
    nodes.extend(groups::etcd_hosts(site));
    for listing in listings {
        for play in listing.plays.iter().filter(|play| play.hosts.is_empty()) {
            let pattern = play.patterns.join(",");
            if let Err(why) = site
                .inventory
                .select(&pattern, None, UnknownNamePolicy::Fault)
            {
                let text = format!(
                    "{}: the play '{}' would never run: {}",
                    listing.playbook.display(),
                    play.name,
                    why.message
                );
                let hints = why.hints.iter().cloned();
                return Err(hints.fold(OperationError::new(text), OperationError::hint));
            }
        }

        let mut plays = listing.plays.iter();
        // A group without hosts may get some later.
        let is_idle = |play: &&PlayListing| {
            !play.hosts.is_empty() && !play.hosts.iter().any(|host| nodes.contains(host))
        };
        if let Some(play) = plays.find(is_idle) {
            return Err(OperationError::new(format!(
                "{}: the play '{}' would never run: a hook runs only on its node",
                listing.playbook.display(),
                play.name
            ))
            .hint("give the play the hosts `all`, and its tasks `delegate_to`"));
        }
    }
    Ok(())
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
