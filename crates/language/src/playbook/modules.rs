//! Names of modules and actions, and the check of their arguments before anything is connected.

use crate::python_plugins::install_collection_hint;
use crate::source_location::{Diagnostic, SourceLocation};
use host::suggestions::nearest;
use host::{ArgKind, ArgRule, ArgSpec, ModuleSpec, ReturnSpec};
use serde_json::{Map, Value};

/// The action of which only a part is built in.
pub(super) const VALIDATE: &str = "ansible.utils.validate";

/// What only the controller does. Actions that end in a module (`copy`, `template`) have the module's own arguments.
static ACTIONS: &[ModuleSpec] = &[
    ModuleSpec::new(
        "add_host",
        "Adds a host to the inventory for the rest of the run.",
        &[
            ArgSpec::new("name", ArgKind::Str, "Name of the host.")
                .required()
                .aliases(&["host", "hostname"]),
            ArgSpec::new("groups", ArgKind::Raw, "Groups to add the host to.").aliases(&["group", "groupname"]),
        ],
    ),
    ModuleSpec::new(
        VALIDATE,
        "Checks data against a JSON Schema. The collection's own action runs instead, if the controller has it.",
        &[
            ArgSpec::new("data", ArgKind::Raw, "The data, as a value or as JSON.").required(),
            ArgSpec::new("criteria", ArgKind::Raw, "The schema or a list of schemas, as values or as JSON.").required(),
            ArgSpec::new("engine", ArgKind::Str, "The kind of the criteria.")
                .choices(&["ansible.utils.jsonschema"])
                .default("ansible.utils.jsonschema"),
        ],
    ),
    ModuleSpec::new(
        "assert",
        "Fails unless all conditions are true.",
        &[
            ArgSpec::new("that", ArgKind::Raw, "Conditions to check.").required(),
            ArgSpec::new("fail_msg", ArgKind::Raw, "Message to show when a condition is false.").aliases(&["msg"]),
            ArgSpec::new("success_msg", ArgKind::Raw, "Message to show when all conditions are true."),
            ArgSpec::new("quiet", ArgKind::Bool, "Print no details when the conditions are true."),
        ],
    ),
    ModuleSpec::new(
        "debug",
        "Prints a message or a variable.",
        &[
            ArgSpec::new("msg", ArgKind::Raw, "Message to print.").default("Hello world!"),
            ArgSpec::new("var", ArgKind::Raw, "Variable or expression to print."),
            ArgSpec::new("verbosity", ArgKind::Int, "Print only with at least this many -v.").default("0"),
        ],
    )
    .rules(&[ArgRule::Exclusive(&["msg", "var"])]),
    ModuleSpec::new(
        "etcd_health",
        "Checks the host's etcd cluster with a linearizable read on each member, and fails if it is unhealthy. Settings and certificates are read from the host. It never changes anything.",
        &[
            ArgSpec::new("require", ArgKind::Str, "all: every member is a healthy voter, and there is no alarm. quorum: enough voters are healthy for quorum.")
                .choices(&["all", "quorum"])
                .default("all"),
            ArgSpec::new("wait", ArgKind::Int, "Seconds to wait for the cluster to become healthy.").default("0"),
        ],
    )
    .with_return_values(ETCD),
    ModuleSpec::new(
        "etcd_member",
        "Adds, promotes or removes a member of the host's etcd cluster, with the safety checks of replace-node. Nothing is changed without quorum. No member is added while a voter is unhealthy, an alarm is active or another learner exists. No healthy member is removed while another is unhealthy, or if quorum would be lost. A leader transfers leadership before it is removed. Takes the cluster lock.",
        &[
            ArgSpec::new("state", ArgKind::Str, "present: add the member as a learner if it is missing. promoted: make it a voter. absent: remove it.")
                .choices(&["present", "promoted", "absent"])
                .default("present"),
            ArgSpec::new("peer_urls", ArgKind::List, "Peer URLs of the member. Required to add it."),
            ArgSpec::new("name", ArgKind::Str, "Member name. Used only if neither id nor peer_urls is given."),
            ArgSpec::new("id", ArgKind::Str, "Member ID, as etcdctl shows it. Takes precedence over name and peer_urls."),
        ],
    )
    .rules(&[ArgRule::OneOf(&["id", "name", "peer_urls"])])
    .with_return_values(ETCD),
    ModuleSpec::new(
        "etcd_snapshot",
        "Saves a snapshot of the host's etcd cluster as a new backup set on the controller. It is taken from the most up-to-date healthy follower, and checked page by page before it gets its final name. Every run creates a new set.",
        &[
            ArgSpec::new("dest", ArgKind::Path, "Directory for backup sets on the controller, relative to the playbook.").required(),
            ArgSpec::new("without_quorum", ArgKind::Bool, "Take the snapshot even if quorum is lost. The latest writes may be missing.").default("no"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("member", "The member that the snapshot was taken from."),
        ReturnSpec::new("set, dest, path", "Name of the backup set, its directory, and the snapshot file."),
        ReturnSpec::new("size, sha256, revision, key_count", "Values read from the saved snapshot."),
    ]),
    ModuleSpec::new(
        "fail",
        "Fails with a message.",
        &[ArgSpec::new("msg", ArgKind::Raw, "The failure message.").default("Failed as requested from task")],
    ),
    ModuleSpec::new(
        "gather_facts",
        "Gathers facts, as a play does at its start.",
        &[
            ArgSpec::new("gather_subset", ArgKind::List, "Subsets of facts to gather, as for setup."),
            ArgSpec::new("gather_timeout", ArgKind::Int, "Has no effect, as for setup."),
            ArgSpec::new(
                "filter",
                ArgKind::List,
                "Only facts whose names match one of these patterns.",
            ),
            ArgSpec::new(
                "fact_path",
                ArgKind::Path,
                "Directory with custom local facts.",
            ),
            ArgSpec::new(
                "parallel",
                ArgKind::Bool,
                "Has no effect: there is only one fact module.",
            ),
        ],
    ),
    ModuleSpec::new(
        "fetch",
        "Copies a file from the host to the controller. It is skipped in check mode.",
        &[
            ArgSpec::new("src", ArgKind::Path, "File on the host.").required(),
            ArgSpec::new(
                "dest",
                ArgKind::Path,
                "Directory on the controller. The file is saved below it as HOST/path/of/src.",
            )
            .required(),
            ArgSpec::new(
                "flat",
                ArgKind::Bool,
                "Save the file as dest, or directly in dest if that ends with a slash.",
            )
            .default("no"),
            ArgSpec::new(
                "fail_on_missing",
                ArgKind::Bool,
                "Fail if the file does not exist.",
            )
            .default("yes"),
            ArgSpec::new(
                "validate_checksum",
                ArgKind::Bool,
                "Compare the checksums of the source and the copy.",
            )
            .default("yes"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("dest, checksum, md5sum", "The file on the controller, and its checksums."),
        ReturnSpec::new("remote_checksum", "The checksum that the host reported, if the copy changed."),
        ReturnSpec::new("file", "The path on the host, if nothing changed or the file is missing."),
    ]),
    ModuleSpec::new(
        "group_by",
        "Adds each host to a group whose name is rendered for that host.",
        &[
            ArgSpec::new("key", ArgKind::Str, "Name of the group.").required(),
            ArgSpec::new(
                "parents",
                ArgKind::List,
                "Parent groups of the group.",
            )
            .default("all"),
        ],
    ),
    ModuleSpec::new(
        "import_role",
        "Imports the tasks of a role when the playbook is parsed.",
        ROLE_ARGS,
    ),
    ModuleSpec::new(
        "import_tasks",
        "Imports the tasks of a file when the playbook is parsed.",
        &[ArgSpec::new("file", ArgKind::Str, "The file.")],
    )
    .free_form(),
    ModuleSpec::new("include_role", "Runs a role.", ROLE_ARGS),
    ModuleSpec::new(
        "include_tasks",
        "Runs the tasks of a file.",
        &[
            ArgSpec::new("file", ArgKind::Str, "The file."),
            ArgSpec::new("apply", ArgKind::Dict, "Keywords to apply to the included tasks."),
        ],
    )
    .free_form(),
    ModuleSpec::new(
        "include_vars",
        "Reads variables from files on the controller.",
        &[
            ArgSpec::new("file", ArgKind::Path, "The file."),
            ArgSpec::new("dir", ArgKind::Path, "A directory of files."),
            ArgSpec::new("name", ArgKind::Str, "Store all loaded variables under this name."),
            ArgSpec::new(
                "hash_behaviour",
                ArgKind::Str,
                "Whether mappings replace existing ones or are merged into them.",
            )
            .choices(&["replace", "merge"]),
            ArgSpec::new("depth", ArgKind::Int, "Directory levels to read. 0 reads all.").default("0"),
            ArgSpec::new(
                "files_matching",
                ArgKind::Str,
                "Read only files whose names match this regular expression.",
            ),
            ArgSpec::new("ignore_files", ArgKind::List, "File names to skip."),
            ArgSpec::new("extensions", ArgKind::List, "File extensions to read.").default("json,yaml,yml"),
            ArgSpec::new(
                "ignore_unknown_extensions",
                ArgKind::Bool,
                "Skip files with other extensions instead of failing.",
            ),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("ansible_facts", "The loaded variables."),
        ReturnSpec::new("ansible_included_var_files", "The files that were read."),
    ])
    .free_form(),
    ModuleSpec::new("meta", "Controls the run, for example with flush_handlers or end_play.", &[]).free_form(),
    ModuleSpec::new(
        "pause",
        "Pauses for a time, or until the operator answers a prompt.",
        &[
            ArgSpec::new("seconds", ArgKind::Raw, "Seconds to pause."),
            ArgSpec::new("minutes", ArgKind::Raw, "Minutes to pause."),
            ArgSpec::new("prompt", ArgKind::Raw, "Prompt to show to the operator."),
            ArgSpec::new("echo", ArgKind::Bool, "Show what is typed.").default("yes"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new(
            "start, stop, delta",
            "Start and end of the pause, and its length in seconds.",
        ),
        ReturnSpec::new("stdout", "A message with the length of the pause."),
        ReturnSpec::new("user_input", "The answer to the prompt."),
        ReturnSpec::new("echo", "The value of the argument."),
    ]),
    ModuleSpec::new(
        "raw",
        "Runs a command line without an agent.",
        &[ArgSpec::new("executable", ArgKind::Str, "Shell that runs the command.")],
    )
    .free_form(),
    ModuleSpec::new(
        "reboot",
        "Reboots the host and waits until it is back.",
        &[
            ArgSpec::new(
                "boot_time_command",
                ArgKind::Str,
                "Command whose output changes with every boot.",
            )
            .default("cat /proc/sys/kernel/random/boot_id"),
            ArgSpec::new(
                "connect_timeout",
                ArgKind::Raw,
                "Timeout of one connection attempt, in seconds.",
            )
            .aliases(&["connect_timeout_sec"]),
            ArgSpec::new("msg", ArgKind::Str, "Message for users who are logged in to the host.")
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
                "Seconds to wait before the reboot, rounded down to whole minutes.",
            )
            .aliases(&["pre_reboot_delay_sec"])
            .default("0"),
            ArgSpec::new(
                "reboot_command",
                ArgKind::Str,
                "Command that reboots the host, instead of shutdown.",
            ),
            ArgSpec::new(
                "reboot_timeout",
                ArgKind::Raw,
                "Timeout in seconds, applied separately to the reboot and to test_command.",
            )
            .aliases(&["reboot_timeout_sec"])
            .default("600"),
            ArgSpec::new("search_paths", ArgKind::List, "Directories to search for shutdown.")
                .default("/sbin,/bin,/usr/sbin,/usr/bin,/usr/local/sbin"),
            ArgSpec::new(
                "test_command",
                ArgKind::Str,
                "Command that must succeed before the host counts as back.",
            )
            .default("whoami"),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("rebooted", "Whether the host was rebooted."),
        ReturnSpec::new("elapsed", "Elapsed time in seconds."),
    ]),
    ModuleSpec::new(
        "set_fact",
        "Sets host variables.",
        &[ArgSpec::new(
            "cacheable",
            ArgKind::Bool,
            "Also store the variables in the fact cache.",
        )],
    ),
    ModuleSpec::new(
        "set_stats",
        "Sets custom statistics for the run.",
        &[
            ArgSpec::new("data", ArgKind::Raw, "Names and values."),
            ArgSpec::new("per_host", ArgKind::Raw, "Keep the statistics per host instead of for the whole run.").default("no"),
            ArgSpec::new("aggregate", ArgKind::Raw, "Add to the existing values instead of replacing them.").default("yes"),
        ],
    ),
    super::synchronize::SPEC,
    ModuleSpec::new(
        "validate_argument_spec",
        "Checks the arguments of a role.",
        &[
            ArgSpec::new("argument_spec", ArgKind::Dict, "Specification of the arguments.").required(),
            ArgSpec::new(
                "provided_arguments",
                ArgKind::Dict,
                "Arguments to validate in addition to the variables.",
            ),
            ArgSpec::new(
                "validate_args_context",
                ArgKind::Dict,
                "Where the specification is from.",
            ),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("argument_errors", "The validation errors."),
        ReturnSpec::new("argument_spec_data", "The specification."),
        ReturnSpec::new("validate_args_context", "The value of the argument."),
    ]),
    ModuleSpec::new(
        "wait_for_connection",
        "Waits until the host is reachable and can run tasks.",
        &[
            ArgSpec::new("connect_timeout", ArgKind::Int, "Timeout of one connection attempt, in seconds.").default("5"),
            ArgSpec::new("delay", ArgKind::Int, "Seconds before the first attempt.").default("0"),
            ArgSpec::new("sleep", ArgKind::Int, "Seconds between attempts.").default("1"),
            ArgSpec::new("timeout", ArgKind::Int, "Total timeout in seconds.").default("600"),
        ],
    )
    .with_return_values(&[ReturnSpec::new("elapsed", "Elapsed time in seconds.")]),
];

const ETCD: &[ReturnSpec] = &[
    ReturnSpec::new(
        "members",
        "Each with id, name, peer_urls, client_urls, learner, health (`healthy`, `learning`, `unstarted`, or `sick` with a reason) and status.",
    ),
    ReturnSpec::new(
        "leader",
        "Name of the leader on which the healthy members agree.",
    ),
    ReturnSpec::new("voters", "total, healthy, learners, quorum, tolerance."),
    ReturnSpec::new("alarms, cluster_id", "As reported by etcd."),
    ReturnSpec::new("id", "ID of the member that was changed."),
];

const ROLE_ARGS: &[ArgSpec] = &[
    ArgSpec::new("name", ArgKind::Str, "Name of the role.")
        .required()
        .aliases(&["role"]),
    ArgSpec::new(
        "tasks_from",
        ArgKind::Str,
        "File to load from the role's tasks/ instead of main.",
    ),
    ArgSpec::new(
        "vars_from",
        ArgKind::Str,
        "File to load from the role's vars/ instead of main.",
    ),
    ArgSpec::new(
        "defaults_from",
        ArgKind::Str,
        "File to load from the role's defaults/ instead of main.",
    ),
    ArgSpec::new(
        "handlers_from",
        ArgKind::Str,
        "File to load from the role's handlers/ instead of main.",
    ),
    ArgSpec::new(
        "apply",
        ArgKind::Dict,
        "Keywords to apply to the included tasks.",
    ),
    ArgSpec::new(
        "public",
        ArgKind::Bool,
        "Expose the role's variables to the play.",
    ),
    ArgSpec::new(
        "allow_duplicates",
        ArgKind::Bool,
        "Run the role again even if it has already run.",
    ),
    ArgSpec::new(
        "rolespec_validate",
        ArgKind::Bool,
        "Check the arguments of the role.",
    ),
];

/// Stands for a module that is looked for when its task runs, such as `action: "{{ ansible_pkg_mgr }} name=vim"`.
pub(super) static TEMPLATED: ModuleSpec =
    ModuleSpec::new("templated", "A module whose name is a template.", &[]).free_form();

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
        "Access control lists are not supported; use `command: setfacl …`.",
    ),
    (
        "expect",
        "Answers to prompts can't be checked or repeated; pass them with `stdin` of `command`, or use non-interactive options.",
    ),
    (
        "firewalld",
        "It needs firewalld's Python library; use `command: firewall-cmd …` or the module `iptables`.",
    ),
    (
        "git",
        "Clusters are not deployed from working trees on hosts; fetch archives with `get_url` or `unarchive`, or use `command: git …`.",
    ),
    (
        "interfaces_file",
        "Only ifupdown uses this format; write the files with `template`.",
    ),
    (
        "lvol",
        "kopsrun has no module that changes data volumes; use `command: lvcreate …`.",
    ),
    (
        "mount_facts",
        "Use the fact `ansible_mounts`, or `command: findmnt --json`.",
    ),
    (
        "npm",
        "A cluster needs no npm packages; use `command: npm …`.",
    ),
    (
        "redhat_subscription",
        "Registering needs Red Hat's servers, so it can't be tested; use `command: subscription-manager register …`.",
    ),
    (
        "seboolean",
        "It needs SELinux's Python libraries; use `command: setsebool -P …`.",
    ),
    (
        "ufw",
        "Its rules conflict with those of Kubernetes; use the module `iptables`.",
    ),
    (
        "xattr",
        "Extended attributes are not supported; use `command: setfattr …`.",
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

/// The arguments of a module that name files or directories, on the controller or on the host.
pub fn path_arguments(module: &str) -> impl Iterator<Item = &'static ArgSpec> {
    let args = resolve(module).into_iter().flat_map(|spec| spec.args);
    // An empty `shell` of an account is the default shell.
    args.filter(|arg| arg.name != "shell").filter(|arg| {
        [arg.kind, arg.elements].contains(&ArgKind::Path) || ["src", "dest"].contains(&arg.name)
    })
}

/// True for a word that names a module, also one that isn't supported.
pub(super) fn is_module_name(name: &str) -> bool {
    resolve(name).is_some() || refusal_reason(name).is_some()
}

/// The advice for a module that is left out on purpose. None for any other name.
pub fn refusal_reason(name: &str) -> Option<&'static str> {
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

/// Modules of community.crypto that playbooks often call by their short names.
const CRYPTO_MODULES: [&str; 10] = [
    "get_certificate",
    "openssl_csr",
    "openssl_csr_info",
    "openssl_csr_pipe",
    "openssl_privatekey",
    "openssl_privatekey_info",
    "openssl_privatekey_pipe",
    "x509_certificate",
    "x509_certificate_info",
    "x509_certificate_pipe",
];

/// Returns the full name for a short name of community.crypto. Other names stay as they are.
pub(super) fn qualify_module_name(name: &str) -> String {
    if CRYPTO_MODULES.contains(&name) {
        format!("community.crypto.{name}")
    } else {
        name.to_owned()
    }
}

/// The fault for a module that isn't there.
pub(super) fn unknown(name: &str, place: &SourceLocation) -> Diagnostic {
    if let Some(hint) = refusal_reason(name) {
        return Diagnostic::new(format!("the module `{name}` is not supported"))
            .at(place)
            .hint(hint);
    }
    let fault = Diagnostic::new(format!("the module `{name}` is not known")).words(format!("couldn't resolve module/action '{name}'. This often indicates a misspelling, missing collection, or incorrect module path.")).at(place);
    let short = name.rsplit('.').next().unwrap_or(name);
    let near = nearest(short, names(), 3);
    let full = qualify_module_name(name);
    let fault = if full != name {
        fault.hint(format!("Write its full name: {full}"))
    } else if near.is_empty() {
        fault
    } else {
        fault.hint(format!("Did you mean `{}`?", near.join("` or `")))
    };

    match super::collections::split(&full) {
        Some((collection, _)) => fault.hint(install_collection_hint(collection)),
        None if near.is_empty() => fault.hint("It is not built in (`kopsrun doc -l`), and not in a library/ or collection on the controller. Ansible's own modules need ansible-core on the controller."),
        None => fault,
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
