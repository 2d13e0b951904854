//! What a playbook says, typed, with the place of every word. Values may still hold templates.

use super::external_modules::ExternalModule;
use crate::inventory::{InventoryVar, InventoryVars};
use crate::source_location::SourceLocation;
use crate::yaml::YamlNode;
use indexmap::IndexMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One play, static imports already in place.
#[derive(Clone)]
pub struct Play {
    pub place: SourceLocation,
    /// The file it stands in.
    pub file: Arc<Path>,
    /// Its `hosts:` as they are written where it has none.
    pub name: InventoryVar,
    /// One pattern; a list is joined by commas.
    pub hosts: InventoryVar,
    /// `hosts:` as it was written: one pattern, or each of a list.
    pub patterns: Vec<InventoryVar>,
    pub gather_facts: Option<InventoryVar>,
    /// Conditions for gathering facts: as in Ansible, those of the outermost `import_playbook` that has any.
    pub gather_when: Vec<InventoryVar>,
    pub gather_subset: Option<InventoryVar>,
    pub gather_timeout: Option<InventoryVar>,
    pub fact_path: Option<InventoryVar>,
    /// Questions of `vars_prompt`: mappings with `name`.
    pub prompts: Vec<InventoryVar>,
    pub vars_files: Vec<InventoryVar>,
    pub serial: Option<InventoryVar>,
    pub order: Option<InventoryVar>,
    pub max_fail_percentage: Option<InventoryVar>,
    pub force_handlers: Option<InventoryVar>,
    pub strategy: PlayStrategy,
    /// Keywords of the play itself: the outermost frame of all its tasks.
    pub frame: Arc<InheritanceFrame>,
    /// Roles of `roles:` in the order written, then those that tasks import: the play sees their variables.
    pub roles: Vec<Arc<Role>>,
    /// Tasks of `roles:`, dependencies first.
    pub role_tasks: Vec<TaskListItem>,
    pub pre_tasks: Vec<TaskListItem>,
    pub tasks: Vec<TaskListItem>,
    pub post_tasks: Vec<TaskListItem>,
    /// Handlers of roles first, then the play's own, in the order of definition.
    pub handlers: Vec<Arc<Task>>,
}

impl Play {
    /// Directory of the playbook that it stands in.
    pub fn dir(&self) -> PathBuf {
        let dir = self.frame.search.first().cloned().unwrap_or_default();
        std::path::absolute(&dir).unwrap_or(dir)
    }

    /// Its roles whose variables the whole play sees.
    pub fn public_roles(&self) -> Arc<[Arc<Role>]> {
        let public = self.roles.iter().filter(|role| role.public);
        public.cloned().collect()
    }
}

/// Whether hosts wait for each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PlayStrategy {
    /// All hosts are through with a task before the next begins.
    #[default]
    Linear,
    /// Every host goes on as fast as it can.
    Free,
    /// As free, and a host that has begun goes through before another takes its place.
    HostPinned,
}

/// One entry of a list of tasks.
#[derive(Clone)]
pub enum TaskListItem {
    Task(Arc<Task>),
    Block(Arc<Block>),
    /// After the last task of a role: from here on the role has run on the host.
    RoleEnd(Arc<Role>),
}

/// Tasks that share keywords, and what to do when one of them fails.
#[derive(Clone)]
pub struct Block {
    pub place: SourceLocation,
    pub name: Option<InventoryVar>,
    pub frame: Arc<InheritanceFrame>,
    pub tasks: Vec<TaskListItem>,
    pub rescue: Vec<TaskListItem>,
    pub always: Vec<TaskListItem>,
}

/// One task or handler.
#[derive(Clone)]
pub struct Task {
    /// Unique in this process.
    pub id: u64,
    pub place: SourceLocation,
    pub name: Option<InventoryVar>,
    /// Short name: `copy`, never `ansible.builtin.copy`.
    pub module: Arc<str>,
    /// The module as it was written, which stands for a name that is missing.
    pub action: Arc<str>,
    pub args: TaskArgs,
    /// Its own keywords; `frame.parent` is what it is inherited from.
    pub frame: Arc<InheritanceFrame>,
    pub looping: Option<TaskLoop>,
    pub register: Option<Arc<str>>,
    pub changed_when: Vec<InventoryVar>,
    pub failed_when: Vec<InventoryVar>,
    pub until: Vec<InventoryVar>,
    pub retries: Option<InventoryVar>,
    pub delay: Option<InventoryVar>,
    /// `async`: seconds that the task may go on without the controller.
    pub asynchronous: Option<InventoryVar>,
    /// Seconds between two looks at it; zero: nobody waits.
    pub poll: Option<InventoryVar>,
    pub listen: Vec<InventoryVar>,
    /// `apply:` of a dynamic include: keywords for what it includes.
    pub apply: Option<Arc<Keywords>>,
    pub handler: bool,
}

impl Task {
    /// The module's name as it is written, which may be a template.
    pub fn written_action(&self) -> InventoryVar {
        written_name(&self.action, &self.place)
    }

    /// A task that nobody wrote: no loop, no conditions of its own, nothing registered.
    pub fn implicit_task(
        id: u64,
        name: InventoryVar,
        (module, action): (&str, &str),
        args: TaskArgs,
        frame: InheritanceFrame,
    ) -> Self {
        Self {
            id,
            place: name.place.clone(),
            name: Some(name),
            module: Arc::from(module),
            action: Arc::from(action),
            args,
            frame: Arc::new(frame),
            looping: None,
            register: None,
            changed_when: Vec::new(),
            failed_when: Vec::new(),
            until: Vec::new(),
            retries: None,
            delay: None,
            asynchronous: None,
            poll: None,
            listen: Vec::new(),
            apply: None,
            handler: false,
        }
    }
}

/// Arguments as they were written.
#[derive(Clone, Default)]
pub struct TaskArgs {
    pub map: IndexMap<String, InventoryVar>,
    /// The free-form line of `command`, `shell`, `raw`, `script`, `meta`, `include_tasks`.
    pub free_form: Option<InventoryVar>,
    /// A template that gives the whole dictionary; `map` wins over it.
    pub whole: Option<InventoryVar>,
    /// `apply:` of an include, as it was written.
    pub apply: Option<YamlNode>,
    /// Something is wrong with them; the playbook is prepared for the failure.
    pub doubtful: bool,
    /// The module, when kopsrun doesn't bring it.
    pub foreign: Option<Arc<ExternalModule>>,
}

impl TaskArgs {
    pub fn get(&self, name: &str) -> Option<&InventoryVar> {
        self.map.get(name)
    }

    /// The name of an argument as it is written, which may be a template. None: the task itself has no such argument.
    pub fn written_name(&self, name: &str) -> Option<InventoryVar> {
        let (name, var) = self.map.get_key_value(name)?;
        Some(written_name(name, &var.place))
    }
}

/// A name that the parser has read from a playbook.
fn written_name(name: &str, place: &SourceLocation) -> InventoryVar {
    InventoryVar {
        value: super::keyword_values::text(name, place),
        place: place.clone(),
    }
}

impl TaskLoop {
    /// `loop_var` and `index_var` as they are written.
    pub fn written_vars(&self, place: &SourceLocation) -> (InventoryVar, Option<InventoryVar>) {
        let index = self.index_var.as_ref();
        (
            written_name(&self.var, place),
            index.map(|name| written_name(name, place)),
        )
    }
}

/// A loop over items.
#[derive(Clone)]
pub struct TaskLoop {
    /// Name of the lookup of `with_NAME`; none for `loop`.
    pub lookup: Option<Arc<str>>,
    pub terms: InventoryVar,
    pub label: Option<InventoryVar>,
    /// `loop_var` and `index_var`: names, or templates of them.
    pub var: Arc<str>,
    pub index_var: Option<Arc<str>>,
    pub pause: Option<InventoryVar>,
    pub extended: Option<InventoryVar>,
    pub extended_allitems: Option<InventoryVar>,
    /// The loop ends after the item for which all of these hold.
    pub break_when: Vec<InventoryVar>,
}

/// Keywords that reach from a play, role, block or include down to its tasks; the innermost one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InheritedKeyword {
    AnyErrorsFatal,
    Become,
    BecomeExe,
    BecomeFlags,
    BecomeMethod,
    BecomeUser,
    CheckMode,
    Connection,
    DelegateFacts,
    DelegateTo,
    Diff,
    IgnoreErrors,
    IgnoreUnreachable,
    NoLog,
    Port,
    RemoteUser,
    RunOnce,
    Throttle,
    Timeout,
}

/// Keywords written at one place.
#[derive(Clone, Default)]
pub struct Keywords {
    pub set: Vec<(InheritedKeyword, InventoryVar)>,
    /// All must be true, outer ones first.
    pub when: Vec<InventoryVar>,
    /// Added to those of the outside.
    pub tags: Vec<InventoryVar>,
    pub vars: InventoryVars,
    /// Merged, inner ones win.
    pub environment: Vec<InventoryVar>,
    pub notify: Vec<InventoryVar>,
    /// Collections that short names are looked for in.
    pub collections: Vec<InventoryVar>,
    /// `module_defaults`: inner ones win, module by module.
    pub defaults: Vec<InventoryVar>,
    /// Modules of the groups that `defaults` names (`group/NAME`).
    pub groups: Vec<(String, Vec<String>)>,
}

/// One level of what a task inherits. The chain ends at the play.
pub struct InheritanceFrame {
    pub keywords: Keywords,
    /// The role that everything inside belongs to.
    pub role: Option<Arc<Role>>,
    /// Variables of an include: they win over registered results and facts.
    pub params: InventoryVars,
    pub parent: Option<Arc<InheritanceFrame>>,
    /// Directories in which files named inside are looked for, nearest first.
    pub search: Arc<[PathBuf]>,
    /// Files of the includes that lead here, innermost last, for finding circles.
    pub includes: Arc<[PathBuf]>,
    /// A block with a `rescue:`: what fails inside is dealt with.
    pub rescued: bool,
    /// The dynamic include that has loaded what is inside.
    pub included_by: Option<Arc<Task>>,
}

impl InheritanceFrame {
    /// A level that adds nothing.
    pub fn empty() -> Self {
        Self {
            keywords: Keywords::default(),
            role: None,
            params: InventoryVars::new(),
            parent: None,
            search: Arc::from([]),
            includes: Arc::from([]),
            rescued: false,
            included_by: None,
        }
    }

    /// The innermost role around.
    pub fn role(&self) -> Option<&Arc<Role>> {
        self.chain().find_map(|frame| frame.role.as_ref())
    }

    /// The innermost setting of a keyword, from here outwards.
    pub fn get(&self, keyword: InheritedKeyword) -> Option<&InventoryVar> {
        self.all(keyword).next()
    }

    /// What every level says of a keyword, the innermost first.
    pub fn all(&self, keyword: InheritedKeyword) -> impl Iterator<Item = &InventoryVar> {
        self.chain().filter_map(move |frame| {
            let mut set = frame.keywords.set.iter();
            set.find(|(key, _)| *key == keyword).map(|(_, var)| var)
        })
    }

    /// This frame and those around it.
    pub fn chain(&self) -> impl Iterator<Item = &InheritanceFrame> {
        std::iter::successors(Some(self), |frame| frame.parent.as_deref())
    }

    /// Conditions, outermost first.
    pub fn conditions(&self) -> Vec<&InventoryVar> {
        self.collect_vars(|keywords| &keywords.when)
    }

    /// Tags, outermost first.
    pub fn tags(&self) -> Vec<&InventoryVar> {
        self.collect_vars(|keywords| &keywords.tags)
    }

    /// Environments, outermost first.
    pub fn environments(&self) -> Vec<&InventoryVar> {
        self.collect_vars(|keywords| &keywords.environment)
    }

    /// Names of handlers to notify, outermost first.
    pub fn notify(&self) -> Vec<&InventoryVar> {
        self.collect_vars(|keywords| &keywords.notify)
    }

    /// Mappings of `module_defaults`, outermost first.
    pub fn defaults(&self) -> Vec<&InventoryVar> {
        self.collect_vars(|keywords| &keywords.defaults)
    }

    fn collect_vars<'a>(
        &'a self,
        of: impl Fn(&'a Keywords) -> &'a Vec<InventoryVar>,
    ) -> Vec<&'a InventoryVar> {
        let mut frames: Vec<&InheritanceFrame> = self.chain().collect();
        frames.reverse();
        frames
            .into_iter()
            .flat_map(|frame| of(&frame.keywords))
            .collect()
    }
}

/// Layers of variables, the strongest first. Shared: a role that is used twenty times is read once.
pub type VariableLayers = Vec<Arc<InventoryVars>>;

/// A role as one play or include uses it.
pub struct Role {
    /// As it was named; with its collection, when it is in one.
    pub name: Arc<str>,
    /// `namespace.name`.
    pub collection: Option<Arc<str>>,
    pub path: PathBuf,
    pub place: SourceLocation,
    /// `defaults/`: its own, then those of the roles that depend on it, then those of its dependencies.
    pub defaults: VariableLayers,
    /// The `vars:` of the entry, `vars/`, those of its dependencies, those of the roles that depend on it.
    pub vars: VariableLayers,
    /// What of it the whole play sees, when it is public.
    pub exports: VariableLayers,
    /// Inline parameters of the entry, then those of the roles that depend on it.
    pub params: VariableLayers,
    /// Roles that it depends on, in order.
    pub dependencies: Vec<Arc<Role>>,
    pub allow_duplicates: bool,
    pub public: bool,
    /// A task brought it in, not `roles:` or a dependency.
    pub by_task: bool,
    /// Two uses with equal identities are the same: the second doesn't run.
    pub identity: String,
}

/// A role with what it does.
pub struct LoadedRole {
    pub role: Arc<Role>,
    /// Tasks of its dependencies first.
    pub tasks: Vec<TaskListItem>,
    /// Handlers of its dependencies first.
    pub handlers: Vec<Arc<Task>>,
}
