//! One call of a module or action: its rendered arguments, and the host that it works on.

use super::distrust::is_fact_of;
use super::host_task::HostTask;
use super::keywords::{RenderedKeywords, as_text, boolean, names, render};
use super::omitted::without_omitted;
use super::request::BecomeSettings;
use super::task_result::{TaskProblem, TaskResult};
use super::task_variables::fault;
use super::transport::{BlobContent, BlobsByName, HostTarget};
use host::{BecomeUser, ModuleTask};
use indexmap::IndexMap;
use kopsrun_language::inventory::{HostName, InventoryVar};
use kopsrun_language::playbook::{InheritedKeyword, module_of, path_arguments, refusal_reason};
use kopsrun_language::source_location::{Diagnostic, not_found_words};
use kopsrun_language::template::Templar;
use kopsrun_language::value::{Key, Value, read};
use kopsrun_language::vars::FACTS_GATHERED;
use serde_json::{Map, Value as Json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Variables that say how a host is reached.
pub(super) const REACH: &[&str] = &[
    "ansible_host",
    "ansible_port",
    "ansible_user",
    "ansible_password",
    "ansible_private_key_file",
    "ansible_ssh_host",
    "ansible_ssh_port",
    "ansible_ssh_user",
    "ansible_ssh_pass",
    "ansible_ssh_password",
    "ansible_ssh_private_key_file",
    "ansible_ssh_args",
    "ansible_ssh_common_args",
    "ansible_ssh_extra_args",
    "ansible_ssh_host_key_checking",
    "ansible_host_key_checking",
    "ansible_ssh_retries",
    "ansible_ssh_timeout",
    "ansible_timeout",
    "ansible_ssh_executable",
    "ansible_remote_tmp",
    "kopsrun_host_key",
];

/// A call that is about to happen.
pub(super) struct ModuleCall<'a> {
    pub attempt: &'a HostTask,
    pub templar: &'a Templar,
    /// Variables of the loop.
    pub locals: &'a IndexMap<String, Value>,
    /// The module, also where the task holds a template in the place of its name.
    pub does: Arc<str>,
    /// Rendered; omitted ones left out.
    pub args: IndexMap<String, Value>,
    /// The names of the arguments that came from a mapping, each with its mark. `set_fact` renders them.
    pub mapped_names: Vec<Value>,
    /// The rendered free-form line.
    pub free: Option<String>,
    /// Text of a host is in that line.
    pub free_foreign: bool,
    delegated: Option<HostName>,
    pub check: bool,
    pub diff: bool,
}

impl<'a> ModuleCall<'a> {
    pub(super) fn new(
        attempt: &'a HostTask,
        templar: &'a Templar,
        locals: &'a IndexMap<String, Value>,
        to: Option<&str>,
    ) -> Result<Self, Diagnostic> {
        let keep = RenderedKeywords {
            frame: &attempt.task.frame,
            templar,
        };
        let request = &attempt.batch.run.request;
        let mut call = Self {
            attempt,
            templar,
            locals,
            does: attempt.task.module.clone(),
            args: IndexMap::new(),
            mapped_names: Vec::new(),
            free: None,
            free_foreign: false,
            delegated: None,
            check: keep
                .flag(InheritedKeyword::CheckMode)?
                .unwrap_or(request.check),
            diff: keep.flag(InheritedKeyword::Diff)?.unwrap_or(request.diff),
        };
        call.delegated = to.map(|name| call.known_name(name));
        call.find_module()?;
        call.render_args().map_err(|mut fault| {
            if fault.undefined {
                fault.message = format!(
                    "The task includes an option with an undefined variable.. {}",
                    fault.message
                );
            }
            fault
        })?;
        Ok(call)
    }

    /// Renders a templated name of a module.
    fn find_module(&mut self) -> Result<(), Diagnostic> {
        let task = &self.attempt.task;
        if &*task.module != "templated" {
            return Ok(());
        }
        let name = as_text(&render(self.templar, &task.written_action())?);
        let module = module_of(&name).ok_or_else(|| {
            let fault = self.fault(format!(
                "couldn't resolve module/action '{name}'. This often indicates a misspelling, missing collection, or \
                 incorrect module path."
            ));
            refusal_reason(&name).into_iter().fold(fault, Diagnostic::hint)
        })?;
        self.does = Arc::from(module);
        Ok(())
    }

    /// An inventory name, also where only the address of an inventory host was given.
    fn known_name(&self, name: &str) -> HostName {
        let store = &self.attempt.batch.run.store;
        let inventory = store.inventory();
        if inventory.has_host(name) {
            return HostName::from(name);
        }
        let by_address = inventory.hosts().into_iter().find(|host| {
            let vars = store.vars(host).unwrap_or_default();
            vars.get("ansible_host")
                .is_some_and(|var| as_text(&var.value) == name)
        });
        by_address.unwrap_or_else(|| HostName::from(name))
    }

    fn render_args(&mut self) -> Result<(), Diagnostic> {
        let task = &self.attempt.task;
        let mut mapped = self.marked_defaults(&self.does)?;
        if let Some(whole) = &task.args.whole {
            let value = render(self.templar, whole)?;
            let Value::Dict(entries) = &value else {
                return Err(Diagnostic::new(format!(
                    "invalid or malformed argument: '{}'",
                    as_text(&value)
                ))
                .hint("Templated arguments must evaluate to a mapping of names to values.")
                .at(&whole.place));
            };
            mapped.extend(read(entries).clone());
        }
        for (Key(name), value) in mapped {
            if name.holds_untrusted() {
                self.refuse_setting(&as_text(&name))?;
            }
            self.args.insert(as_text(&name), value);
            self.mapped_names.push(name);
        }
        for (name, var) in &task.args.map {
            let raw = matches!((&*self.does, name.as_str()), ("assert", "that"))
                || matches!((&*self.does, name.as_str()), ("debug", "var"));
            let value = if raw {
                var.value.clone()
            } else {
                render(self.templar, var)?
            };
            if !Templar::is_omit(&value) {
                self.args.insert(name.clone(), without_omitted(value));
            }
        }
        if let Some(line) = &task.args.free_form {
            let line = render(self.templar, line)?;
            self.free_foreign = line.holds_untrusted();
            self.free = Some(as_text(&line));
        }
        self.drop_empty_paths()
    }

    /// An empty path, as an empty variable gives it, would mean the current directory. So it counts as not given.
    fn drop_empty_paths(&mut self) -> Result<(), Diagnostic> {
        // Playbooks ask `stat` whether an optional file is there.
        if &*self.does == "stat" || self.attempt.task.args.foreign.is_some() {
            return Ok(());
        }
        let is_empty = |value: &Value| value.as_str() == Some("");
        for arg in path_arguments(&self.does) {
            for name in [&arg.name].into_iter().chain(arg.aliases) {
                let refused = match self.args.get(*name) {
                    Some(Value::List(paths)) => read(paths).iter().any(is_empty),
                    Some(path) if is_empty(path) && arg.required => true,
                    Some(path) if is_empty(path) => {
                        self.args.shift_remove(*name);
                        false
                    }
                    _ => false,
                };
                if refused {
                    return Err(self.empty_path(name));
                }
            }
        }
        Ok(())
    }

    fn empty_path(&self, arg: &str) -> Diagnostic {
        Diagnostic::new(format!("{}: `{arg}` has an empty path", self.does))
            .at(self.place(arg))
            .hint("Check the variables in it. Write `.` for the current directory.")
    }

    /// Arguments that `module_defaults` gives a module.
    pub(super) fn defaults(&self, module: &str) -> Result<IndexMap<String, Value>, Diagnostic> {
        let found = self.marked_defaults(module)?.into_iter();
        Ok(found
            .map(|(name, value)| (as_text(&name.0), value))
            .collect())
    }

    fn marked_defaults(&self, module: &str) -> Result<IndexMap<Key, Value>, Diagnostic> {
        let frame = &self.attempt.task.frame;
        let levels = frame.defaults().into_iter();
        let levels: Vec<Value> = levels
            .map(|var| render(self.templar, var))
            .collect::<Result<_, _>>()?;
        let mut found = frame.default_groups().arguments(&levels, module);
        found.retain(|_, value| !Templar::is_omit(value));
        Ok(found)
    }

    pub(super) fn host(&self) -> &HostName {
        &self.attempt.host
    }

    /// The same call with other arguments.
    pub(super) fn with_arguments(&self, args: IndexMap<String, Value>) -> Self {
        Self {
            args,
            delegated: self.delegated.clone(),
            ..self.without_delegation()
        }
    }

    /// The same call without its arguments and its delegation: for what concerns the host itself.
    pub(super) fn without_delegation(&self) -> Self {
        Self {
            attempt: self.attempt,
            templar: self.templar,
            locals: self.locals,
            does: self.does.clone(),
            args: IndexMap::new(),
            mapped_names: Vec::new(),
            free: None,
            free_foreign: false,
            delegated: None,
            check: self.check,
            diff: self.diff,
        }
    }

    pub(super) fn delegated_to(&self) -> Option<&str> {
        self.delegated.as_deref()
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.args
            .get(name)
            .filter(|value| !matches!(value, Value::None))
            .map(as_text)
    }

    /// What the operator says of the host that is worked on, as text.
    pub(super) fn setting(&self, name: &str) -> Result<Option<String>, Diagnostic> {
        let (_, templar) = self.target();
        Ok(setting(&templar, name)?.map(|value| as_text(&value)))
    }

    pub(super) fn flag(&self, name: &str, default: bool) -> bool {
        self.args.get(name).and_then(boolean).unwrap_or(default)
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        self.args.get(name).map(names).unwrap_or_default()
    }

    /// The place of an argument, or of the task.
    pub(super) fn place(&self, name: &str) -> &kopsrun_language::source_location::SourceLocation {
        self.attempt
            .task
            .args
            .get(name)
            .map_or(&self.attempt.task.place, |var| &var.place)
    }

    pub(super) fn fault(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic::new(message).at(&self.attempt.task.place)
    }

    /// Arguments for a module.
    pub(super) fn json_args(&self) -> Map<String, Json> {
        let mut args: Map<String, Json> = self
            .args
            .iter()
            .map(|(name, value)| (name.clone(), value.to_json()))
            .collect();
        if let Some(free) = &self.free {
            args.insert("_raw_params".to_owned(), free.as_str().into());
        }
        args
    }

    /// Where files that the task names may be, nearest first.
    pub(super) fn candidates(&self, folder: &str, name: &str) -> Vec<PathBuf> {
        let path = Path::new(name);
        if path.is_absolute() {
            return vec![path.to_owned()];
        }
        let mut found = Vec::new();
        let own = self.attempt.task.frame.search.iter().cloned();
        let dirs = own.chain([self.attempt.batch.dir.clone()]);
        for dir in dirs {
            let mut bases = vec![dir.clone()];
            // From the tasks of a role, its other folders are one level up.
            if dir.ends_with("tasks") || dir.ends_with("handlers") {
                bases.extend(dir.parent().map(Path::to_owned));
            }
            for base in bases {
                for candidate in [base.join(folder).join(path), base.join(path)] {
                    if !found.contains(&candidate) {
                        found.push(candidate);
                    }
                }
            }
        }
        found
    }

    /// The file of the controller that an argument names.
    pub(super) fn find(&self, folder: &str, name: &str, arg: &str) -> Result<PathBuf, Diagnostic> {
        if name.is_empty() {
            return Err(self.empty_path(arg));
        }
        let candidates = self.candidates(folder, name);
        if let Some(path) = candidates.iter().find(|path| path.exists()) {
            // Templates and variables have a stricter rule (`own_file`). What lies in a folder `files` is meant for hosts.
            if folder == "files"
                && let Err(refusal) = self.refuse_climbing(arg, name)
                && !path
                    .canonicalize()
                    .is_ok_and(|real| real.iter().any(|part| part == "files"))
            {
                return Err(refusal);
            }
            return Ok(path.clone());
        }
        let listed: Vec<String> = candidates
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        let searched = if Path::new(name).is_absolute() {
            &[]
        } else {
            candidates.as_slice()
        };
        let words = not_found_words(Path::new(name), searched);
        Err(
            Diagnostic::new(format!("`{name}` was not found on the controller"))
                .words(format!("{words}\nIf you are using a module and expect the file to exist on the remote, see the remote_src option"))
                .at(self.place(arg))
                .hint(format!("Paths tried: {}.", listed.join(", "))),
        )
    }

    /// Templates of the host that is worked on: the one delegated to, or the task's own.
    fn target(&self) -> (HostName, Templar) {
        match &self.delegated {
            None => (self.host().clone(), self.templar.clone()),
            Some(name) => {
                let batch = &self.attempt.batch;
                let templar = batch.templar(&self.attempt.view, name);
                (name.clone(), templar.with_locals(self.locals.clone()))
            }
        }
    }

    /// How the host that is worked on is reached.
    pub(super) fn host_target(&self) -> Result<HostTarget, Diagnostic> {
        let (name, templar) = self.target();
        let keep = RenderedKeywords {
            frame: &self.attempt.task.frame,
            templar: &templar.for_settings(),
        };
        let request = &self.attempt.batch.run.request;
        let variable = |name: &str| setting(&templar, name);
        let mut vars = Vec::new();
        for name in REACH {
            if let Some(value) = variable(name)? {
                vars.push(((*name).to_owned(), as_text(&value)));
            }
        }
        let known = |vars: &[(String, String)], names: &[&str]| {
            vars.iter().any(|(name, _)| names.contains(&name.as_str()))
        };
        if !known(&vars, &["ansible_user", "ansible_ssh_user"])
            && let Some(user) = keep
                .text(InheritedKeyword::RemoteUser)?
                .or_else(|| request.remote_user.clone())
        {
            vars.push(("ansible_user".to_owned(), user));
        }
        if !known(&vars, &["ansible_port", "ansible_ssh_port"])
            && let Some(port) = keep.text(InheritedKeyword::Port)?
        {
            vars.push(("ansible_port".to_owned(), port));
        }
        let implicit =
            &*name == "localhost" && !self.attempt.batch.run.store.inventory().has_host(&name);
        let connection = match variable("ansible_connection")? {
            Some(value) => as_text(&value),
            None if implicit => "local".to_owned(),
            None => match keep.text(InheritedKeyword::Connection)? {
                Some(connection) => connection,
                None => request
                    .connection
                    .clone()
                    .unwrap_or_else(|| "ssh".to_owned()),
            },
        };
        let connection = match connection.as_str() {
            "local" | "ansible.builtin.local" => "local",
            "ssh" | "smart" | "paramiko" | "paramiko_ssh" | "ansible.builtin.ssh" => "ssh",
            other => {
                return Err(self
                    .fault(format!("the connection `{other}` is not supported"))
                    .hint("Supported: `ssh` and `local`."));
            }
        };
        Ok(HostTarget {
            name: name.to_string(),
            connection: connection.to_owned(),
            vars,
        })
    }

    /// Whose agent runs the call.
    fn escalate(&self) -> Result<Option<BecomeUser>, Diagnostic> {
        let (_, templar) = self.target();
        let keep = RenderedKeywords {
            frame: &self.attempt.task.frame,
            templar: &templar.for_settings(),
        };
        let defaults = &self.attempt.batch.run.request.escalate;
        let wanted = match setting(&templar, "ansible_become")? {
            Some(value) => BecomeSettings::is_enabled_by(&value),
            None => keep
                .flag(InheritedKeyword::Become)?
                .unwrap_or(defaults.enabled),
        };
        if !wanted {
            return Ok(None);
        }
        let user = defaults.resolve_user(
            |name| Ok(setting(&templar, name)?.map(|value| as_text(&value))),
            |keyword| keep.text(keyword),
        )?;
        let method = user.method.as_str();
        if !matches!(method, "sudo" | "su") {
            return Err(self
                .fault(format!("the become method `{method}` is not supported"))
                .hint("Supported: `sudo` and `su`."));
        }
        Ok(Some(user))
    }

    fn gathers_facts(&self) -> bool {
        matches!(&*self.does, "setup" | "gather_facts")
    }

    /// Those entries of an environment that can be rendered.
    fn without_facts(&self, var: &InventoryVar) -> Value {
        let Value::Dict(entries) = &var.value else {
            return Value::None;
        };
        let entries = entries.read().map(|entries| entries.clone());
        let known = entries.unwrap_or_default().into_iter();
        let known = known.filter_map(|(name, value)| {
            let place = var.place.clone();
            Some((
                name,
                render(self.templar, &InventoryVar { value, place }).ok()?,
            ))
        });
        Value::dict(known.collect())
    }

    /// `environment`, inner ones over outer ones.
    fn environment(&self) -> Result<BTreeMap<String, String>, Diagnostic> {
        let mut all = BTreeMap::new();
        for var in self.attempt.task.frame.environments() {
            let value = match render(self.templar, var) {
                Ok(value) => value,
                // As in Ansible: a play's environment that needs facts is left out where they are gathered.
                Err(fault) if self.gathers_facts() && fault.message.contains("ansible_env") => {
                    self.without_facts(var)
                }
                Err(fault) => return Err(fault),
            };
            let Value::Dict(entries) = &value else {
                if matches!(value, Value::None) || as_text(&value).is_empty() {
                    continue;
                }
                // As in Ansible, which doesn't fail for it.
                self.attempt.batch.run.warn(&format!(
                    "could not parse environment value, skipping: {}",
                    value.repr()
                ));
                continue;
            };
            let entries = entries
                .read()
                .map(|entries| entries.clone())
                .unwrap_or_default();
            for (name, value) in entries {
                if !Templar::is_omit(&value) {
                    all.insert(as_text(&name.0), as_text(&value));
                }
            }
        }
        Ok(all)
    }

    /// The task as the agent gets it.
    pub(super) fn task(
        &self,
        module: &str,
        args: Map<String, Json>,
    ) -> Result<ModuleTask, Diagnostic> {
        Ok(ModuleTask {
            module: module.to_owned(),
            args,
            check: self.check,
            diff: self.diff,
            environment: self.environment()?,
            system_path: self.attempt.batch.run.request.system_path,
            escalate: self.escalate()?,
            blobs: Vec::new(),
            queue: None,
            open: false,
        })
    }

    /// Arguments that are wrong: a failure in Ansible's words, with ours beside it.
    pub(super) fn argument_failure(&self, error: host::ArgError) -> TaskResult {
        let at = error
            .arg
            .as_deref()
            .map_or(&self.attempt.task.place, |arg| self.place(arg));
        let fault = Diagnostic::new(error.words.clone())
            .at(at)
            .hint(error.message);
        TaskResult {
            fault: Some(fault),
            ..TaskResult::failed(error.words)
        }
    }

    /// `shell` in the shell that `ansible_shell_executable` or the setting `executable` names.
    fn with_shell(
        &self,
        module: &str,
        mut args: Map<String, Json>,
    ) -> Result<Map<String, Json>, Diagnostic> {
        if module == "shell" && args.get("executable").is_none_or(Json::is_null) {
            let named = self.setting("ansible_shell_executable")?;
            let settings = &self.attempt.batch.run.request.config;
            let set = settings.get("DEFAULT_EXECUTABLE").map(as_text);
            if let Some(shell) = named
                .or(set)
                .filter(|shell| !matches!(&**shell, "" | "/bin/sh"))
            {
                args.insert("executable".to_owned(), shell.into());
            }
        }
        Ok(args)
    }

    /// Runs a module on the host.
    pub(super) async fn module(
        &self,
        module: &str,
        args: Map<String, Json>,
        blobs: BlobsByName,
    ) -> Result<TaskResult, TaskProblem> {
        if let Some(spec) = host::spec(module) {
            if self.check && !spec.check_mode {
                return Ok(TaskResult::skipped("check mode").with(
                    "msg",
                    format!("remote module ({module}) does not support check mode"),
                ));
            }
            if let Err(error) = host::normalise(spec, &args) {
                return Ok(self.argument_failure(error));
            }
        }
        let args = self.with_shell(module, args)?;
        let mut task = self.task(module, args)?;
        task.open = self.is_safe_in_argv();
        let sums = &self.attempt.batch.run.sums;
        for (name, blob) in &blobs {
            let found = sums.blob_ref(name, blob, blobs.len() == 1).await;
            task.blobs.push(found.map_err(|error| {
                let what = match blob {
                    BlobContent::File(path) => path.display().to_string(),
                    BlobContent::Bytes(_) => name.clone(),
                };
                self.fault(format!("{what} can't be read: {error}"))
            })?);
        }
        let at = self.host_target()?;
        let connect = &self.attempt.batch.run.connect;
        let outcome = match self.attempt.take_turn(self.templar)? {
            Some(turn) if at.connection != "local" => {
                task.queue = Some(turn.number());
                connect.send(&at, task, blobs, Box::new(turn)).await?
            }
            // On this machine, templates may read what the task writes: the next one waits for its end.
            _turn => connect.run(&at, task, blobs).await?,
        };
        Ok(self.store_facts(module, TaskResult::from_outcome(outcome)))
    }

    /// Facts that modules return become facts of the host.
    pub(super) fn store_facts(&self, module: &str, mut done: TaskResult) -> TaskResult {
        if let Some(Json::Object(facts)) = done.result.get("ansible_facts") {
            let is_gathering = [&self.does, &self.attempt.task.action]
                .iter()
                .any(|name| &***name == "gather_facts");
            let facts = facts
                .iter()
                .filter(|(name, _)| is_fact_of(module, name))
                .map(|(name, value)| (name.clone(), Value::from_json(value)))
                .chain(is_gathering.then(|| (FACTS_GATHERED.to_owned(), Value::Bool(true))))
                .collect();
            done = done.effect(super::task_result::TaskEffect::Facts(facts));
        }
        done
    }
}

/// A setting, rendered; none when it isn't defined or is empty.
fn setting(templar: &Templar, name: &str) -> Result<Option<Value>, Diagnostic> {
    let Some(value) = templar.setting(name).map_err(fault)? else {
        return Ok(None);
    };
    let absent = Templar::is_omit(&value) || matches!(&value, Value::None | Value::Undefined(_));
    Ok((!absent).then_some(value))
}
