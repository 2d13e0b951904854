//! Names of modules and actions, and the check of their arguments before anything is connected.

use crate::source_location::{Diagnostic, SourceLocation};
use host::suggestions::nearest;
use host::{ArgKind, ArgRule, ArgSpec, ModuleSpec, ReturnSpec};
use serde_json::{Map, Value};

/// What only the controller does. Actions that end in a module (`copy`, `template`) have the module's own arguments.
static ACTIONS: &[ModuleSpec] = &[
    ModuleSpec::new(
        "add_host",
        "Adds a host to the inventory for the rest of the run.",
        &[
            ArgSpec::new("name", ArgKind::Str, "Name of the host.")
                .required()
                .aliases(&["host", "hostname"]),
            ArgSpec::new("groups", ArgKind::Raw, "Groups that it joins.").aliases(&["group", "groupname"]),
        ],
    ),
    ModuleSpec::new(
        "assert",
        "Fails unless conditions are true.",
        &[
            ArgSpec::new("that", ArgKind::Raw, "Conditions.").required(),
            ArgSpec::new("fail_msg", ArgKind::Raw, "What to say when one is false.").aliases(&["msg"]),
            ArgSpec::new("success_msg", ArgKind::Raw, "What to say when all are true."),
            ArgSpec::new("quiet", ArgKind::Bool, "Say nothing of conditions that hold."),
        ],
    ),
    ModuleSpec::new(
        "debug",
        "Shows a text or a variable.",
        &[
            ArgSpec::new("msg", ArgKind::Raw, "The text.").default("Hello world!"),
            ArgSpec::new("var", ArgKind::Raw, "An expression to show."),
            ArgSpec::new("verbosity", ArgKind::Int, "Show it from this many -v on.").default("0"),
        ],
    )
    .rules(&[ArgRule::Exclusive(&["msg", "var"])]),
    ModuleSpec::new(
        "etcd_health",
        "Looks at the etcd cluster that the host belongs to, by a linearizable read on each member; fails when it isn't well. Settings and certificates are read from the host; nothing is changed, also without check mode.",
        &[
            ArgSpec::new("require", ArgKind::Str, "all: every member serves, nobody is a learner, no alarm. quorum: a majority serves.")
                .choices(&["all", "quorum"])
                .default("all"),
            ArgSpec::new("wait", ArgKind::Int, "Seconds to wait until it is well.").default("0"),
        ],
    )
    .with_return_values(ETCD),
    ModuleSpec::new(
        "etcd_member",
        "Adds, promotes or removes a member of the etcd cluster that the host belongs to, behind the gates of replace-node: never without quorum, nobody is added while a voter is dead, an alarm is raised or another learner is there, no healthy one goes while another is dead or quorum would be lost. A leader hands over before it goes. Takes the lock of kopsrun's operations.",
        &[
            ArgSpec::new("state", ArgKind::Str, "present: listed, a new one as a learner. promoted: a voter. absent: not listed.")
                .choices(&["present", "promoted", "absent"])
                .default("present"),
            ArgSpec::new("peer_urls", ArgKind::List, "Where the others reach it; needed to add it."),
            ArgSpec::new("name", ArgKind::Str, "Its name, without peer_urls."),
            ArgSpec::new("id", ArgKind::Str, "Its id, as etcdctl shows it; before the others."),
        ],
    )
    .rules(&[ArgRule::OneOf(&["id", "name", "peer_urls"])])
    .with_return_values(ETCD),
    ModuleSpec::new(
        "etcd_snapshot",
        "Takes a snapshot of the etcd cluster that the host belongs to into a backup set of its own on the controller: from the healthy follower that has applied most, read back page by page before it gets its name. Each run makes one.",
        &[
            ArgSpec::new("dest", ArgKind::Path, "Directory of the controller for backup sets; relative to the playbook.").required(),
            ArgSpec::new("without_quorum", ArgKind::Bool, "Also when quorum is lost and the last writes may be missing.").default("no"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("member", "From whom it is."),
        ReturnSpec::new("set, dest, path", "Name of the set, its directory and the file."),
        ReturnSpec::new("size, sha256, revision, key_count", "What was read back."),
    ]),
    ModuleSpec::new(
        "fail",
        "Fails.",
        &[ArgSpec::new("msg", ArgKind::Raw, "Why.").default("Failed as requested from task")],
    ),
    ModuleSpec::new(
        "gather_facts",
        "Gathers facts, as a play does at its start.",
        &[
            ArgSpec::new("gather_subset", ArgKind::List, "Which facts, as for setup."),
            ArgSpec::new("gather_timeout", ArgKind::Int, "As for setup: no effect."),
            ArgSpec::new(
                "filter",
                ArgKind::List,
                "Only facts whose names fit one of these patterns.",
            ),
            ArgSpec::new(
                "fact_path",
                ArgKind::Path,
                "Where the administrator's own facts are.",
            ),
            ArgSpec::new(
                "parallel",
                ArgKind::Bool,
                "Has no effect: there is one fact module.",
            ),
        ],
    ),
    ModuleSpec::new(
        "fetch",
        "Copies a file of the host to the controller. It is skipped in check mode.",
        &[
            ArgSpec::new("src", ArgKind::Path, "File of the host.").required(),
            ArgSpec::new(
                "dest",
                ArgKind::Path,
                "Directory of the controller; the file goes below HOST/path/of/src.",
            )
            .required(),
            ArgSpec::new(
                "flat",
                ArgKind::Bool,
                "dest is the file itself, or with a slash at its end the directory.",
            )
            .default("no"),
            ArgSpec::new(
                "fail_on_missing",
                ArgKind::Bool,
                "Fail when the file isn't there.",
            )
            .default("yes"),
            ArgSpec::new(
                "validate_checksum",
                ArgKind::Bool,
                "Compare what arrived with what was sent.",
            )
            .default("yes"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("dest, checksum, md5sum", "The file here, and the hashes of its content."),
        ReturnSpec::new("remote_checksum", "What the host said of it, where it is new here."),
        ReturnSpec::new("file", "The host's file, where nothing had to be done or it isn't there."),
    ]),
    ModuleSpec::new(
        "group_by",
        "Puts hosts into groups by a name that is rendered on each.",
        &[
            ArgSpec::new("key", ArgKind::Str, "Name of the group.").required(),
            ArgSpec::new(
                "parents",
                ArgKind::List,
                "Groups that the group becomes a child of.",
            )
            .default("all"),
        ],
    ),
    ModuleSpec::new(
        "import_role",
        "Puts the tasks of a role here while the playbook is read.",
        ROLE_ARGS,
    ),
    ModuleSpec::new(
        "import_tasks",
        "Puts the tasks of a file here while the playbook is read.",
        &[ArgSpec::new("file", ArgKind::Str, "The file.")],
    )
    .free_form(),
    ModuleSpec::new("include_role", "Runs a role.", ROLE_ARGS),
    ModuleSpec::new(
        "include_tasks",
        "Runs the tasks of a file.",
        &[
            ArgSpec::new("file", ArgKind::Str, "The file."),
            ArgSpec::new("apply", ArgKind::Dict, "Keywords for the tasks."),
        ],
    )
    .free_form(),
    ModuleSpec::new(
        "include_vars",
        "Reads variables from files of the controller.",
        &[
            ArgSpec::new("file", ArgKind::Path, "The file."),
            ArgSpec::new("dir", ArgKind::Path, "A directory of files."),
            ArgSpec::new("name", ArgKind::Str, "A variable that holds them all."),
            ArgSpec::new(
                "hash_behaviour",
                ArgKind::Str,
                "Mappings replace what is there, or are merged into it.",
            )
            .choices(&["replace", "merge"]),
            ArgSpec::new("depth", ArgKind::Int, "How many levels of the directory; 0: all.").default("0"),
            ArgSpec::new(
                "files_matching",
                ArgKind::Str,
                "A regular expression for names of files.",
            ),
            ArgSpec::new("ignore_files", ArgKind::List, "Names of files to leave out."),
            ArgSpec::new("extensions", ArgKind::List, "Extensions of files.").default("json,yaml,yml"),
            ArgSpec::new(
                "ignore_unknown_extensions",
                ArgKind::Bool,
                "Leave other files out instead of failing.",
            ),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("ansible_facts", "The variables."),
        ReturnSpec::new("ansible_included_var_files", "The files."),
    ])
    .free_form(),
    ModuleSpec::new("meta", "Tells the runner something.", &[]).free_form(),
    ModuleSpec::new(
        "pause",
        "Waits.",
        &[
            ArgSpec::new("seconds", ArgKind::Raw, "For so many seconds."),
            ArgSpec::new("minutes", ArgKind::Raw, "For so many minutes."),
            ArgSpec::new("prompt", ArgKind::Raw, "For an answer of the operator."),
            ArgSpec::new("echo", ArgKind::Bool, "Show what is typed.").default("yes"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new(
            "start, stop, delta",
            "When it waited, and for how many seconds.",
        ),
        ReturnSpec::new("stdout", "That it waited, and for how long."),
        ReturnSpec::new("user_input", "What was typed, with prompt."),
        ReturnSpec::new("echo", "As given."),
    ]),
    ModuleSpec::new(
        "raw",
        "Runs a command line without an agent.",
        &[ArgSpec::new("executable", ArgKind::Str, "The shell.")],
    )
    .free_form(),
    ModuleSpec::new(
        "reboot",
        "Restarts the host and waits until it is back.",
        &[
            ArgSpec::new(
                "boot_time_command",
                ArgKind::Str,
                "Prints something that each boot changes.",
            )
            .default("cat /proc/sys/kernel/random/boot_id"),
            ArgSpec::new(
                "connect_timeout",
                ArgKind::Raw,
                "Seconds for one attempt to reach the host.",
            )
            .aliases(&["connect_timeout_sec"]),
            ArgSpec::new("msg", ArgKind::Str, "What users of the host are told.")
                .default("Reboot initiated by Ansible"),
            ArgSpec::new(
                "post_reboot_delay",
                ArgKind::Raw,
                "Seconds to wait before the first attempt.",
            )
            .aliases(&["post_reboot_delay_sec"])
            .default("0"),
            ArgSpec::new(
                "pre_reboot_delay",
                ArgKind::Raw,
                "Seconds before the restart, in whole minutes.",
            )
            .aliases(&["pre_reboot_delay_sec"])
            .default("0"),
            ArgSpec::new(
                "reboot_command",
                ArgKind::Str,
                "Restarts the host, instead of shutdown.",
            ),
            ArgSpec::new(
                "reboot_timeout",
                ArgKind::Raw,
                "Seconds that each wait may take.",
            )
            .aliases(&["reboot_timeout_sec"])
            .default("600"),
            ArgSpec::new("search_paths", ArgKind::List, "Where shutdown is looked for.")
                .default("/sbin,/bin,/usr/sbin,/usr/bin,/usr/local/sbin"),
            ArgSpec::new(
                "test_command",
                ArgKind::Str,
                "Has to succeed before the host counts as back.",
            )
            .default("whoami"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("rebooted", "Whether it did."),
        ReturnSpec::new("elapsed", "Seconds that it took."),
    ]),
    ModuleSpec::new(
        "set_fact",
        "Sets variables of the host.",
        &[ArgSpec::new(
            "cacheable",
            ArgKind::Bool,
            "Keep them in the cache of facts.",
        )],
    ),
    ModuleSpec::new(
        "set_stats",
        "Sets figures of the run.",
        &[
            ArgSpec::new("data", ArgKind::Raw, "Names and values."),
            ArgSpec::new("per_host", ArgKind::Raw, "For each host, not for the run.").default("no"),
            ArgSpec::new("aggregate", ArgKind::Raw, "Add to what is there.").default("yes"),
        ],
    ),
    super::synchronize::SPEC,
    ModuleSpec::new(
        "validate_argument_spec",
        "Checks the arguments of a role.",
        &[
            ArgSpec::new("argument_spec", ArgKind::Dict, "What it takes.").required(),
            ArgSpec::new(
                "provided_arguments",
                ArgKind::Dict,
                "Values beside the variables.",
            ),
            ArgSpec::new(
                "validate_args_context",
                ArgKind::Dict,
                "Where the specification is from.",
            ),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("argument_errors", "What is wrong."),
        ReturnSpec::new("argument_spec_data", "The specification."),
        ReturnSpec::new("validate_args_context", "As given."),
    ]),
    ModuleSpec::new(
        "wait_for_connection",
        "Waits until the host can be worked on.",
        &[
            ArgSpec::new("connect_timeout", ArgKind::Int, "Seconds for one attempt.").default("5"),
            ArgSpec::new("delay", ArgKind::Int, "Seconds before the first attempt.").default("0"),
            ArgSpec::new("sleep", ArgKind::Int, "Seconds between attempts.").default("1"),
            ArgSpec::new("timeout", ArgKind::Int, "Seconds in all.").default("600"),
        ],
    )
    .with_return_values(&[ReturnSpec::new("elapsed", "Seconds that it took.")]),
];

const ETCD: &[ReturnSpec] = &[
    ReturnSpec::new(
        "members",
        "Each with id, name, peer_urls, client_urls, learner, health (healthy, learning, unstarted, sick with reason) and status.",
    ),
    ReturnSpec::new(
        "leader",
        "Name of the leader on which the healthy members agree.",
    ),
    ReturnSpec::new("voters", "total, healthy, learners, quorum, tolerance."),
    ReturnSpec::new("alarms, cluster_id", "As etcd says."),
    ReturnSpec::new("id", "Of the member that was changed."),
];

const ROLE_ARGS: &[ArgSpec] = &[
    ArgSpec::new("name", ArgKind::Str, "The role.")
        .required()
        .aliases(&["role"]),
    ArgSpec::new(
        "tasks_from",
        ArgKind::Str,
        "A file of its tasks instead of main.",
    ),
    ArgSpec::new(
        "vars_from",
        ArgKind::Str,
        "A file of its vars instead of main.",
    ),
    ArgSpec::new(
        "defaults_from",
        ArgKind::Str,
        "A file of its defaults instead of main.",
    ),
    ArgSpec::new(
        "handlers_from",
        ArgKind::Str,
        "A file of its handlers instead of main.",
    ),
    ArgSpec::new("apply", ArgKind::Dict, "Keywords for the tasks."),
    ArgSpec::new("public", ArgKind::Bool, "The play sees its variables."),
    ArgSpec::new(
        "allow_duplicates",
        ArgKind::Bool,
        "Run it again although it has run.",
    ),
    ArgSpec::new(
        "rolespec_validate",
        ArgKind::Bool,
        "Check the arguments of the role.",
    ),
];

/// Stands for a module whose name is a template (`action: "{{ ansible_pkg_mgr }} name=vim"`).
pub(super) static TEMPLATED: ModuleSpec =
    ModuleSpec::new("templated", "The module that the rendered name means.", &[]).free_form();

/// The module or action that a rendered name means, by its short name.
pub fn module_of(name: &str) -> Option<&'static str> {
    resolve(name.trim()).map(|spec| spec.name)
}

/// Actions whose other arguments are names of variables.
pub(super) const OPEN: &[&str] = &["add_host", "set_fact"];

/// Actions that find out only when they run that words on their line are no arguments.
const ANY_LINE: &[&str] = &[
    "add_host",
    "group_by",
    "include_role",
    "import_role",
    "set_fact",
];

/// True when words without `=` on the line of this action are no mistake until it runs.
pub(super) fn takes_any_line(name: &str) -> bool {
    ANY_LINE.contains(&name)
}

/// What `meta` can be asked for.
pub(super) const META: &[&str] = &[
    "clear_facts",
    "clear_host_errors",
    "end_batch",
    "end_host",
    "end_play",
    "end_role",
    "flush_handlers",
    "noop",
    "refresh_inventory",
    "reset_connection",
];

/// Modules of Ansible that are left out on purpose, and what to do instead.
pub(super) const REFUSED: &[(&str, &str)] = &[
    (
        "acl",
        "Access control lists are not modelled; `command: setfacl …` sets them.",
    ),
    (
        "expect",
        "Answers to prompts can't be checked or repeated; give them by `stdin` of `command`, or use options for unattended use.",
    ),
    (
        "firewalld",
        "It needs the Python library of firewalld; `command: firewall-cmd …` or the module `iptables` does the same.",
    ),
    (
        "git",
        "Clusters are not deployed from working trees on hosts; fetch archives with `get_url` or `unarchive`, or use `command: git …`.",
    ),
    (
        "interfaces_file",
        "Its format belongs to ifupdown alone; write files with `template`.",
    ),
    (
        "lvol",
        "Volumes that hold data are not changed by a play; use `command: lvcreate …`.",
    ),
    (
        "npm",
        "Packages of npm are no part of a cluster; use `command: npm …`.",
    ),
    (
        "redhat_subscription",
        "Registering needs Red Hat's servers, so it can't be proven; use `command: subscription-manager register …`.",
    ),
    (
        "rhsm_repository",
        "It needs a registered host, so it can't be proven; use `command: subscription-manager repos …`.",
    ),
    (
        "seboolean",
        "It needs the Python libraries of SELinux; use `command: setsebool -P …`.",
    ),
    (
        "ufw",
        "Its rules fight with those of Kubernetes; use the module `iptables`.",
    ),
    (
        "xattr",
        "Extended attributes are not modelled; use `command: setfattr …`.",
    ),
    (
        "zypper",
        "Distributions with zypper are not supported; use `command: zypper …`.",
    ),
];

/// True for what the controller does itself, fully or first.
pub fn is_action(name: &str) -> bool {
    ACTIONS.iter().any(|spec| spec.name == name)
}

/// The name of a module without the collections that are always there.
pub fn short_name(name: &str) -> &str {
    ["ansible.builtin.", "ansible.legacy."]
        .into_iter()
        .find_map(|prefix| name.strip_prefix(prefix))
        .unwrap_or(name)
}

/// The short name, when kopsrun brings a module or action of this name.
pub(super) fn resolve(name: &str) -> Option<&'static ModuleSpec> {
    let short = short_name(name);
    let short = short.strip_prefix("ansible.posix.").unwrap_or(short);
    ACTIONS
        .iter()
        .find(|spec| spec.name == short)
        .or_else(|| host::spec(name))
}

/// True for a word that names a module, also one that isn't supported.
pub(super) fn is_module_name(name: &str) -> bool {
    resolve(name).is_some() || refusal_reason(name).is_some()
}

fn refusal_reason(name: &str) -> Option<&'static str> {
    let short = name.rsplit('.').next().unwrap_or(name);
    REFUSED
        .iter()
        .find(|(known, _)| *known == short)
        .map(|(_, hint)| *hint)
}

/// Names of everything that a task can do.
pub(super) fn names() -> Vec<&'static str> {
    ACTIONS
        .iter()
        .chain(host::specs())
        .flat_map(|spec| [spec.name].into_iter().chain(spec.aliases.iter().copied()))
        .collect()
}

/// Everything that a task can do, each once: what the controller does has its own specification.
pub fn documented_specs() -> Vec<&'static ModuleSpec> {
    let modules = host::specs().filter(|spec| !is_action(spec.name));
    ACTIONS.iter().chain(modules).collect()
}

/// Names that are spelled nearly like this one.
pub fn near_modules(name: &str) -> Vec<&'static str> {
    nearest(name, names(), 3)
}

/// The fault for a module that isn't there.
pub(super) fn unknown(name: &str, place: &SourceLocation) -> Diagnostic {
    if let Some(hint) = refusal_reason(name) {
        return Diagnostic::new(format!("the module `{name}` is not supported"))
            .at(place)
            .hint(hint);
    }
    let fault = Diagnostic::new(format!("the module `{name}` is not known")).at(place);
    let short = name.rsplit('.').next().unwrap_or(name);
    let near = nearest(short, names(), 3);
    if near.is_empty() {
        fault.hint("It is neither one that kopsrun brings (`kopsrun doc -l`), nor in a library/ or collection on this machine; Ansible's own are found when ansible-core is installed here.")
    } else {
        fault.hint(format!("Did you mean `{}`?", near.join("` or `")))
    }
}

/// What is wrong with the rendered arguments of an action that the controller does alone.
pub fn wrong_arguments(name: &str, args: &Map<String, Value>) -> Option<host::ArgError> {
    let spec = ACTIONS.iter().find(|spec| spec.name == name)?;
    let mut args = args.clone();
    args.retain(|name, _| !OPEN.contains(&spec.name) || answers(spec, name));
    host::normalise(spec, &args).err()
}

fn answers(spec: &ModuleSpec, name: &str) -> bool {
    spec.args
        .iter()
        .any(|arg| arg.name == name || arg.aliases.contains(&name))
}

/// Checks arguments; text with templates is accepted for every type. `place` gives the place of an argument.
pub(super) fn check(
    spec: &ModuleSpec,
    args: &Map<String, Value>,
    place: &dyn Fn(&str) -> SourceLocation,
    whole: &SourceLocation,
) -> Result<(), Diagnostic> {
    let mut args = args.clone();
    if OPEN.contains(&spec.name) {
        args.retain(|name, _| answers(spec, name));
    }
    if let Some(why) = (spec.name == "synchronize")
        .then(|| super::synchronize::check(&args))
        .flatten()
    {
        return Err(Diagnostic::new(format!("synchronize: {why}")).at(&place("rsync_opts")));
    }
    host::validate(spec, &args).map_err(|error| {
        let at = error
            .arg
            .as_deref()
            .filter(|arg| args.contains_key(*arg))
            .map_or_else(|| whole.clone(), place);
        let known = error.message.starts_with(spec.name);
        let message = if known {
            error.message
        } else {
            format!("{}: {}", spec.name, error.message)
        };
        Diagnostic::new(message).at(&at)
    })
}
