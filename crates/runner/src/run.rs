//! A run from its first playbook to its recap.

use super::batch::{PlayBatch, TaskSection, absolute, percentage};
use super::custom_stats::CustomStats;
use super::dynamic_groups::GroupMembers;
use super::facts::FactCache;
use super::host_order::{batches, order};
use super::host_states::RunRecap;
use super::keywords::{RenderedKeywords, as_text, boolean, number, render};
use super::request::{GatheringPolicy, PlayError, PlaybookRequest};
use super::run_state::{SharedRunState, lock};
use super::shards::ShardGroup;
use super::tags::TagSelection;
use super::task_variables;
use super::transport::{ChecksumCache, HostTransport};
use kopsrun_journal::{EventSink, MessageLevel, NO_HOSTS, RunEvent};
use kopsrun_language::inventory::{HostName, InventoryVar, InventoryVars, UnknownNamePolicy};
use kopsrun_language::playbook::{
    InheritanceFrame, InheritedKeyword, Keywords, Play, PlaybookLoader, Task, TaskArgs,
};
use kopsrun_language::source_location::{Diagnostic, SourceLocation};
use kopsrun_language::template::Templar;
use kopsrun_language::value::Value;
use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Semaphore;

/// What all plays of a run share.
pub(super) struct PlaybookRun {
    pub request: PlaybookRequest,
    pub connect: Arc<dyn HostTransport>,
    pub sink: Arc<dyn EventSink>,
    pub loader: PlaybookLoader,
    pub store: Arc<SharedRunState>,
    pub recap: Arc<RunRecap>,
    pub extra: Arc<InventoryVars>,
    /// Directory of the playbook.
    pub dir: PathBuf,
    /// The directory whose `group_vars` and `host_vars` the inventory holds now.
    pub beside: Mutex<PathBuf>,
    pub tags: TagSelection,
    pub forks: Arc<Semaphore>,
    pub width: usize,
    pub cache: Option<FactCache>,
    /// Read when the first group is made.
    pub members: OnceLock<Option<GroupMembers>>,
    pub sums: Arc<ChecksumCache>,
    /// What `set_stats` keeps.
    pub stats: Arc<CustomStats>,
    pub warned: Mutex<HashSet<String>>,
    /// The task of `start_at` wasn't reached yet.
    pub waiting: Mutex<bool>,
    pub broken: Mutex<Option<Diagnostic>>,
    /// The processes that have the other hosts.
    pub together: Option<Arc<ShardGroup>>,
    /// `--step` asks; answered with `continue` it doesn't any more.
    pub steps: Mutex<bool>,
}

/// Why a list of tasks isn't run to its end.
pub(super) enum StopReason {
    /// What the play says can't be taken: nothing of it was run.
    Refused(Diagnostic),
    /// `meta: end_play`.
    Play,
    /// `meta: end_batch`.
    Batch,
    TooManyFailed,
    Cancelled,
    /// Something that ends the run.
    Fault(Diagnostic),
}

impl PlaybookRun {
    /// Runs all plays of one playbook.
    pub(super) async fn plays(self: &Arc<Self>, plays: &[Arc<Play>]) -> Result<bool, PlayError> {
        for play in plays {
            match self.sync_play_end(self.play(play).await).await {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(StopReason::Cancelled) => {
                    return Ok(false);
                }
                Err(StopReason::Fault(fault)) => return Err(PlayError::Stopped(fault)),
                Err(StopReason::Refused(fault)) => return Err(PlayError::Refused(vec![fault])),
                Err(_) => {}
            }
            if let Some(fault) = lock(&self.broken).take() {
                return Err(PlayError::Stopped(fault));
            }
        }
        Ok(true)
    }

    /// How a play ended here becomes how it ended in all shards.
    async fn sync_play_end(&self, here: Result<bool, StopReason>) -> Result<bool, StopReason> {
        let goes_on = match (&here, &self.together) {
            (_, None)
            | (Err(StopReason::Cancelled | StopReason::Fault(_) | StopReason::Refused(_)), _) => {
                return here;
            }
            (Ok(goes_on), _) => *goes_on,
            (Err(_), _) => true,
        };
        match &self.together {
            Some(together) => together.after_play(goes_on).await,
            None => here,
        }
    }

    /// Templates that know the play but no host.
    pub(super) fn play_templar(&self, play: &Play) -> Templar {
        let magic = self.magic(&play.dir());
        let extra = Arc::clone(&self.extra);
        task_variables::play_templar(&self.request, magic, extra, &self.loader, play)
    }

    /// Parts of a pattern that match nothing, as `host_pattern_mismatch` has them.
    fn report_pattern_mismatch(
        &self,
        warnings: Vec<String>,
        place: &SourceLocation,
    ) -> Result<(), StopReason> {
        let meant = self.request.config.get("HOST_PATTERN_MISMATCH");
        let meant = meant.map(Value::to_text).unwrap_or_default();
        for text in warnings {
            match meant.as_str() {
                "ignore" => {}
                "error" => return Err(StopReason::Fault(Diagnostic::new(text).at(place))),
                _ => self.warn(&text),
            }
        }
        Ok(())
    }

    /// False: the playbook ends here.
    async fn play(self: &Arc<Self>, play: &Arc<Play>) -> Result<bool, StopReason> {
        self.enter(&play.dir());
        let play = &self.with_prompt_answers(play).await?;
        let templar = self.play_templar(play);
        let at = |var: &InventoryVar| render(&templar, var).map_err(StopReason::Refused);
        self.readable(play, &templar)?;
        let pattern = host_pattern(&at(&play.hosts)?);
        let name = render(&templar, &play.name).unwrap_or_else(|_| play.name.value.clone());
        let name = as_text(&name);
        let inventory = self.store.inventory();
        let selection = inventory
            .select(
                &pattern,
                self.request.limit.as_deref(),
                UnknownNamePolicy::Warn,
            )
            .map_err(|fault| StopReason::Fault(fault.at(&play.hosts.place)))?;
        self.report_pattern_mismatch(selection.warnings, &play.hosts.place)?;
        // `order:` changes who goes first, not what `ansible_play_hosts` names.
        let mut all = selection.hosts.clone();
        let mut hosts = selection.hosts;
        order(
            &mut hosts,
            play.order
                .as_ref()
                .map(at)
                .transpose()?
                .map(|value| as_text(&value))
                .as_deref(),
        );
        let check = RenderedKeywords {
            frame: &play.frame,
            templar: &templar,
        };
        let check = check.flag(InheritedKeyword::CheckMode).unwrap_or(None);
        let check = check.unwrap_or(self.request.check);
        let started = |hosts: &[HostName]| {
            self.sink.emit(RunEvent::PlayStarted {
                name: name.clone(),
                hosts: hosts.iter().map(ToString::to_string).collect(),
                check,
                place: Some(absolute(&play.place)),
            });
        };
        if hosts.is_empty() {
            started(&hosts);
            self.sink.emit(RunEvent::Note {
                level: MessageLevel::Info,
                text: NO_HOSTS.to_owned(),
                host: None,
            });
            return Ok(true);
        }
        self.store.matched_hosts.store(true, Ordering::Relaxed);
        let serial = play.serial.as_ref().map(at).transpose()?;
        let serial = serial.filter(|size| !Templar::is_omit(size));
        let batches =
            batches(&hosts, serial.as_ref()).map_err(|message| {
                let place = play.serial.as_ref().map_or(&play.place, |var| &var.place);
                StopReason::Fault(Diagnostic::new(message).at(place).hint(
                    "`serial:` takes a number of hosts, a percentage such as `20%`, or a list of these.",
                ))
            })?;
        let force = ("force_handlers", play.force_handlers.as_ref());
        let force = self.of_play(force, &templar, "bool", boolean)?;
        let max_fail = ("max_fail_percentage", play.max_fail_percentage.as_ref());
        let max_fail = self.of_play(max_fail, &templar, "float", percentage)?;
        self.check_gathering(play, &templar)?;
        for (number, hosts_of_batch) in batches.into_iter().enumerate() {
            let before = self.recap.count_removed();
            let mut hosts_of_batch = match &self.together {
                Some(together) => together.own_hosts(&hosts_of_batch),
                None => hosts_of_batch,
            };
            let mut count = hosts_of_batch.len();
            // An earlier batch may have changed the inventory.
            if !Arc::ptr_eq(&inventory, &self.store.inventory()) {
                all = self.select_hosts(&pattern).map_err(StopReason::Fault)?;
                hosts_of_batch.retain(|host| all.contains(host));
            }
            started(&hosts_of_batch);
            if !hosts_of_batch.is_empty() {
                let mut batch = PlayBatch::new(self, play, &name, hosts_of_batch, all.clone());
                batch.max_fail = max_fail;
                batch.pattern.clone_from(&pattern);
                batch.force_handlers = force.unwrap_or(batch.force_handlers);
                match Arc::new(batch).run_all().await {
                    Ok(()) | Err(StopReason::Batch) => {}
                    Err(StopReason::Play) => return Ok(true),
                    Err(StopReason::TooManyFailed) => return Ok(false),
                    Err(other) => return Err(other),
                }
            }
            let mut out = self.recap.count_removed().saturating_sub(before);
            if let Some(together) = &self.together {
                (count, out) = together.after_batch(number, count, out).await?;
            }
            // When all hosts of a batch are lost, nothing that follows can be meant.
            if out >= count {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The hosts of a pattern in the inventory as it is now.
    pub(super) fn select_hosts(&self, pattern: &str) -> Result<Vec<HostName>, Diagnostic> {
        let (inventory, limit) = (self.store.inventory(), self.request.limit.as_deref());
        let selection = inventory.select(pattern, limit, UnknownNamePolicy::Warn)?;
        Ok(selection.hosts)
    }

    /// Refuses a play whose keywords for gathering facts have values of the wrong kind.
    fn check_gathering(&self, play: &Play, templar: &Templar) -> Result<(), StopReason> {
        let gather = ("gather_facts", play.gather_facts.as_ref());
        self.of_play(gather, templar, "bool", boolean)?;
        let timeout = ("gather_timeout", play.gather_timeout.as_ref());
        self.of_play(timeout, templar, "int", number)?;
        Ok(())
    }

    /// The value of a play's keyword, as `convert` makes it; the error: it isn't of that kind.
    fn of_play<T>(
        &self,
        named: (&str, Option<&InventoryVar>),
        templar: &Templar,
        kind: &str,
        convert: fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, StopReason> {
        let (field, Some(var)) = named else {
            return Ok(None);
        };
        let value = render(templar, var).map_err(StopReason::Refused)?;
        if matches!(value, Value::None) || Templar::is_omit(&value) {
            return Ok(None);
        }
        let converted = convert(&value);
        let converted = converted.ok_or_else(|| invalid(field, &value, kind, &var.place))?;
        Ok(Some(converted))
    }

    /// Files of the play's variables that need no host are read before the first host is worked on: one that is broken,
    /// or that no password opens, ends the run here.
    fn readable(&self, play: &Play, templar: &Templar) -> Result<(), StopReason> {
        for entry in &play.vars_files {
            let Ok(value) = templar.render(&entry.value) else {
                continue;
            };
            if !names_files(&value) {
                let fault = Diagnostic::new(format!("Invalid vars_files entry found: {}", value.repr()))
                    .hint("An entry must be a file name, or a list of file names of which the first existing one is used.");
                return Err(StopReason::Fault(fault.at(&entry.place)));
            }
            let Some(path) = task_variables::file_of_vars(&value, &[play.dir()]) else {
                continue;
            };
            let read = self.loader.vars_file(&path);
            read.map_err(|fault| StopReason::Fault(fault.at(&entry.place)))?;
        }
        Ok(())
    }

    /// Variables of groups and hosts beside the playbook are those beside the file that the play stands in.
    fn enter(&self, dir: &Path) {
        let mut beside = lock(&self.beside);
        if *beside != dir {
            self.store
                .replace(self.store.inventory().with_playbook_dir(dir));
            dir.clone_into(&mut beside);
        }
    }

    /// True once the task that `start_at` names was reached.
    pub(super) fn has_started(&self, name: &str, task: &Task) -> bool {
        let mut waiting = lock(&self.waiting);
        if !*waiting {
            return true;
        }
        if task.handler {
            return false;
        }
        let wanted = self.request.start_at.as_deref().unwrap_or_default();
        let matches = wanted == name
            || task
                .frame
                .role()
                .is_some_and(|role| wanted == format!("{} : {name}", role.name))
            || glob::Pattern::new(wanted).is_ok_and(|pattern| pattern.matches(name));
        if matches {
            *waiting = false;
        }
        matches
    }

    pub(super) fn warn(&self, text: &str) {
        if lock(&self.warned).insert(text.to_owned()) {
            self.sink.emit(RunEvent::Note {
                level: MessageLevel::Warning,
                text: text.to_owned(),
                host: None,
            });
        }
    }

    /// A file that the run can't do without can't be read.
    pub(super) fn broken_file(&self, fault: Diagnostic) {
        lock(&self.broken).get_or_insert(fault);
    }

    pub(super) fn save_facts(&self, host: &HostName) {
        let Some(cache) = &self.cache else { return };
        if let Err(error) = cache.save(host, &self.store.learned_vars(host).facts()) {
            self.warn(&format!("facts of {host} can't be cached: {error}"));
        }
    }
}

impl PlayBatch {
    /// Facts, then the sections of the play, with handlers after each.
    async fn run_all(self: &Arc<Self>) -> Result<(), StopReason> {
        let ended = match self.free {
            Some(_) => self.run_free_strategy().await,
            None => self.sections(&self.hosts).await,
        };
        self.run.recap.fail_late(lock(&self.lost).drain());
        match ended {
            Ok(()) | Err(StopReason::Play | StopReason::Batch | StopReason::TooManyFailed)
                if self.is_over_limit() =>
            {
                // Whatever the open sections did to the failures: such a run is no success.
                for host in self.roster.reachable(&self.hosts) {
                    self.run.recap.fail(&host);
                }
                Err(StopReason::TooManyFailed)
            }
            other => other,
        }
    }

    /// The play from facts to its last handlers, on some of its hosts.
    pub(super) async fn sections(self: &Arc<Self>, hosts: &[HostName]) -> Result<(), StopReason> {
        self.gather(hosts).await?;
        let play = Arc::clone(&self.play);
        let body: Vec<_> = play.role_tasks.iter().chain(&play.tasks).cloned().collect();
        for section in [&play.pre_tasks, &body, &play.post_tasks] {
            // Forced handlers run once more for a host that fails here, not for one that failed before.
            let here = self.roster.remaining_hosts(hosts);
            self.items(section, hosts, TaskSection::default()).await?;
            self.flush(&here, TaskSection::default()).await?;
        }
        Ok(())
    }

    /// Gathers facts on the hosts that the play wants them of.
    async fn gather(self: &Arc<Self>, hosts: &[HostName]) -> Result<(), StopReason> {
        let templar = self.run.play_templar(&self.play);
        let asked = match &self.play.gather_facts {
            Some(var) => boolean(&render(&templar, var).map_err(StopReason::Fault)?),
            None => None,
        };
        let policy = self.run.request.facts.gathering;
        let mut hosts = self.roster.active(hosts);
        match (policy, asked) {
            (_, Some(false)) | (GatheringPolicy::Explicit, None) => return Ok(()),
            (GatheringPolicy::Smart, None | Some(true)) => {
                hosts.retain(|host| !self.run.store.learned_vars(host).has_facts());
            }
            _ => {}
        }
        if hosts.is_empty() {
            return Ok(());
        }
        let mut args = TaskArgs::default();
        for (name, var) in [
            ("gather_subset", &self.play.gather_subset),
            ("gather_timeout", &self.play.gather_timeout),
            ("fact_path", &self.play.fact_path),
        ] {
            if let Some(var) = var {
                args.map.insert(name.to_owned(), var.clone());
            }
        }
        let task = gather_facts_task(&self.play, args);
        self.task(&Arc::new(task), &hosts, TaskSection::default())
            .await
    }
}

/// `hosts:` as one pattern.
fn host_pattern(hosts: &Value) -> String {
    match hosts {
        Value::List(items) => {
            let items = items.read().map(|items| items.clone()).unwrap_or_default();
            items.iter().map(as_text).collect::<Vec<_>>().join(",")
        }
        other => as_text(other),
    }
}

/// True for a text or a list of texts.
fn names_files(entry: &Value) -> bool {
    match entry {
        Value::Str(_) => true,
        Value::List(names) => {
            let names = names.read();
            names.is_ok_and(|names| names.iter().all(|name| matches!(name, Value::Str(_))))
        }
        _ => false,
    }
}

/// The fault of a play's keyword whose value is of another kind.
fn invalid(field: &str, value: &Value, kind: &str, place: &SourceLocation) -> StopReason {
    let value = value.repr();
    StopReason::Refused(
        Diagnostic::new(format!(
            "the field '{field}' has an invalid value ({value}), and could not be converted to {kind}."
        ))
        .at(place),
    )
}

/// The task that gathers facts; tagged `always` unless the play has tags, as in Ansible.
fn gather_facts_task(play: &Play, args: TaskArgs) -> Task {
    let place = play
        .gather_facts
        .as_ref()
        .map_or(&play.place, |var| &var.place);
    let text = |text: &str| InventoryVar {
        value: Value::name(text),
        place: place.clone(),
    };
    let frame = InheritanceFrame {
        keywords: Keywords {
            tags: Vec::from_iter(play.frame.keywords.tags.is_empty().then(|| text("always"))),
            when: play.gather_when.clone(),
            // Each host has facts of its own, also where its tasks run once for all.
            set: [InheritedKeyword::CheckMode, InheritedKeyword::RunOnce]
                .map(|keyword| {
                    let value = Value::Bool(false);
                    let place = place.clone();
                    (keyword, InventoryVar { value, place })
                })
                .to_vec(),
            ..Keywords::default()
        },
        parent: Some(Arc::clone(&play.frame)),
        ..InheritanceFrame::empty()
    };
    let name = text("Gathering Facts");
    Task::implicit_task(0, name, ("setup", "gather_facts"), args, frame)
}
