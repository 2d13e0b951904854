//! The settings that kopsrun supports: their Ansible names, keys, variables and defaults.

/// The type of a setting's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SettingKind {
    Text,
    Bool,
    Integer,
    /// Comma-separated words.
    List,
    Path,
    /// Colon-separated paths.
    PathSpec,
    /// Comma-separated paths.
    PathList,
    /// A floating-point number or a mapping.
    Json,
    OneOf(&'static [&'static str]),
}

/// The definition of one setting. `name` is its name in `ansible-config dump`.
pub(crate) struct SettingSpec {
    pub name: &'static str,
    /// The sections and keys in ansible.cfg. If several are set, the last one wins.
    pub ini: &'static [(&'static str, &'static str)],
    pub env: &'static [&'static str],
    pub kind: SettingKind,
    pub default: &'static str,
}

pub(super) const fn setting(
    name: &'static str,
    ini: &'static [(&'static str, &'static str)],
    env: &'static [&'static str],
    kind: SettingKind,
    default: &'static str,
) -> SettingSpec {
    SettingSpec {
        name,
        ini,
        env,
        kind,
        default,
    }
}

const GATHERING: SettingKind = SettingKind::OneOf(&["implicit", "explicit", "smart"]);
const STRATEGIES: &[&str] = &[
    "linear",
    "free",
    "host_pinned",
    "ansible.builtin.linear",
    "ansible.builtin.free",
    "ansible.builtin.host_pinned",
    "mitogen_linear",
    "mitogen_free",
    "mitogen_host_pinned",
];
const ORDERS: SettingKind = SettingKind::OneOf(&["descending", "ascending", "none"]);
const FORMATS: SettingKind = SettingKind::OneOf(&["json", "yaml"]);
const CACHES: SettingKind = SettingKind::OneOf(&[
    "memory",
    "jsonfile",
    "ansible.builtin.memory",
    "ansible.builtin.jsonfile",
    "memcached",
    "community.general.memcached",
    "mongodb",
    "community.mongodb.mongodb",
    "pickle",
    "community.general.pickle",
    "redis",
    "community.general.redis",
    "yaml",
    "community.general.yaml",
    // Specific to kopsrun: Ansible has no such plugin.
    super::super::run_playbooks::ETCD,
]);

/// The supported settings, sorted by name. The ones marked "For ansible-core" are read by the
/// ansible-core process that runs Python plugins.
#[rustfmt::skip]
pub(crate) const SETTINGS: &[SettingSpec] = &[
    setting("ALLOW_BROKEN_CONDITIONALS", &[("defaults", "allow_broken_conditionals")], &["ANSIBLE_ALLOW_BROKEN_CONDITIONALS"], SettingKind::Bool, "True"),
    setting("ANSIBLE_FORCE_COLOR", &[("defaults", "force_color")], &["ANSIBLE_FORCE_COLOR"], SettingKind::Bool, "False"),
    setting("ANSIBLE_HOME", &[("defaults", "home")], &["ANSIBLE_HOME"], SettingKind::Path, "~/.ansible"),
    setting("ANSIBLE_NOCOLOR", &[("defaults", "nocolor")], &["ANSIBLE_NOCOLOR", "NO_COLOR"], SettingKind::Bool, "False"),
    setting("ANSIBLE_SEMANTICS", &[("defaults", "ansible_semantics")], &["KOPSRUN_ANSIBLE_SEMANTICS"], SettingKind::OneOf(&["auto", "2.18", "2.19"]), "auto"),
    setting("ANY_ERRORS_FATAL", &[("defaults", "any_errors_fatal")], &["ANSIBLE_ANY_ERRORS_FATAL"], SettingKind::Bool, "False"),
    setting("BECOME_PASSWORD_FILE", &[("defaults", "become_password_file")], &["ANSIBLE_BECOME_PASSWORD_FILE"], SettingKind::Path, ""),
    setting("CACHE_PLUGIN", &[("defaults", "fact_caching")], &["ANSIBLE_CACHE_PLUGIN"], CACHES, "memory"),
    setting("CACHE_PLUGIN_CONNECTION", &[("defaults", "fact_caching_connection")], &["ANSIBLE_CACHE_PLUGIN_CONNECTION"], SettingKind::Path, ""),
    setting("CACHE_PLUGIN_PREFIX", &[("defaults", "fact_caching_prefix")], &["ANSIBLE_CACHE_PLUGIN_PREFIX"], SettingKind::Text, ""),
    setting("CACHE_PLUGIN_TIMEOUT", &[("defaults", "fact_caching_timeout")], &["ANSIBLE_CACHE_PLUGIN_TIMEOUT"], SettingKind::Integer, "86400"),
    setting("CALLBACKS_ENABLED", &[("defaults", "callback_whitelist"), ("defaults", "callbacks_enabled")], &["ANSIBLE_CALLBACK_WHITELIST", "ANSIBLE_CALLBACKS_ENABLED"], SettingKind::List, ""),
    setting("COLLECTIONS_ON_ANSIBLE_VERSION_MISMATCH", &[("defaults", "collections_on_ansible_version_mismatch")], &["ANSIBLE_COLLECTIONS_ON_ANSIBLE_VERSION_MISMATCH"], SettingKind::OneOf(&["error", "warning", "ignore"]), "warning"),
    setting("COLLECTIONS_PATHS", &[("defaults", "collections_paths"), ("defaults", "collections_path")], &["ANSIBLE_COLLECTIONS_PATHS", "ANSIBLE_COLLECTIONS_PATH"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/collections:/usr/share/ansible/collections"),
    setting("COLLECTIONS_SCAN_SYS_PATH", &[("defaults", "collections_scan_sys_path")], &["ANSIBLE_COLLECTIONS_SCAN_SYS_PATH"], SettingKind::Bool, "True"),
    setting("CONNECTION_PASSWORD_FILE", &[("defaults", "connection_password_file")], &["ANSIBLE_CONNECTION_PASSWORD_FILE"], SettingKind::Path, ""),
    setting("DEFAULT_ACTION_PLUGIN_PATH", &[("defaults", "action_plugins")], &["ANSIBLE_ACTION_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/action:/usr/share/ansible/plugins/action"), // For ansible-core.
    setting("DEFAULT_ALLOW_UNSAFE_LOOKUPS", &[("defaults", "allow_unsafe_lookups")], &[], SettingKind::Bool, "False"),
    setting("DEFAULT_ASK_PASS", &[("defaults", "ask_pass")], &["ANSIBLE_ASK_PASS"], SettingKind::Bool, "False"),
    setting("DEFAULT_ASK_VAULT_PASS", &[("defaults", "ask_vault_pass")], &["ANSIBLE_ASK_VAULT_PASS"], SettingKind::Bool, "False"),
    setting("DEFAULT_BECOME", &[("privilege_escalation", "become")], &["ANSIBLE_BECOME"], SettingKind::Bool, "False"),
    setting("DEFAULT_BECOME_ASK_PASS", &[("privilege_escalation", "become_ask_pass")], &["ANSIBLE_BECOME_ASK_PASS"], SettingKind::Bool, "False"),
    setting("DEFAULT_BECOME_EXE", &[("privilege_escalation", "become_exe")], &["ANSIBLE_BECOME_EXE"], SettingKind::Text, ""),
    setting("DEFAULT_BECOME_FLAGS", &[("privilege_escalation", "become_flags")], &["ANSIBLE_BECOME_FLAGS"], SettingKind::Text, ""),
    setting("DEFAULT_BECOME_METHOD", &[("privilege_escalation", "become_method")], &["ANSIBLE_BECOME_METHOD"], SettingKind::Text, "sudo"),
    setting("DEFAULT_BECOME_USER", &[("privilege_escalation", "become_user")], &["ANSIBLE_BECOME_USER"], SettingKind::Text, "root"),
    setting("DEFAULT_CALLBACK_PLUGIN_PATH", &[("defaults", "callback_plugins")], &["ANSIBLE_CALLBACK_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/callback:/usr/share/ansible/plugins/callback"), // For ansible-core.
    setting("DEFAULT_EXECUTABLE", &[("defaults", "executable")], &["ANSIBLE_EXECUTABLE"], SettingKind::Path, "/bin/sh"),
    setting("DEFAULT_FILTER_PLUGIN_PATH", &[("defaults", "filter_plugins")], &["ANSIBLE_FILTER_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/filter:/usr/share/ansible/plugins/filter"), // For ansible-core.
    setting("DEFAULT_FORCE_HANDLERS", &[("defaults", "force_handlers")], &["ANSIBLE_FORCE_HANDLERS"], SettingKind::Bool, "False"),
    setting("DEFAULT_FORKS", &[("defaults", "forks")], &["ANSIBLE_FORKS"], SettingKind::Integer, "64"),
    setting("DEFAULT_GATHERING", &[("defaults", "gathering")], &["ANSIBLE_GATHERING"], GATHERING, "implicit"),
    setting("DEFAULT_HASH_BEHAVIOUR", &[("defaults", "hash_behaviour")], &["ANSIBLE_HASH_BEHAVIOUR"], SettingKind::OneOf(&["replace", "merge"]), "replace"),
    setting("DEFAULT_HOST_LIST", &[("defaults", "inventory")], &["ANSIBLE_INVENTORY"], SettingKind::PathList, "/etc/ansible/hosts"),
    setting("DEFAULT_INVENTORY_PLUGIN_PATH", &[("defaults", "inventory_plugins")], &["ANSIBLE_INVENTORY_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/inventory:/usr/share/ansible/plugins/inventory"), // For ansible-core.
    setting("DEFAULT_JINJA2_EXTENSIONS", &[("defaults", "jinja2_extensions")], &["ANSIBLE_JINJA2_EXTENSIONS"], SettingKind::List, ""),
    setting("DEFAULT_JINJA2_NATIVE", &[("defaults", "jinja2_native")], &["ANSIBLE_JINJA2_NATIVE"], SettingKind::Bool, "False"),
    setting("DEFAULT_LOG_PATH", &[("defaults", "log_path")], &["ANSIBLE_LOG_PATH"], SettingKind::Path, ""),
    setting("DEFAULT_LOOKUP_PLUGIN_PATH", &[("defaults", "lookup_plugins")], &["ANSIBLE_LOOKUP_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/lookup:/usr/share/ansible/plugins/lookup"), // For ansible-core.
    setting("DEFAULT_MANAGED_STR", &[("defaults", "ansible_managed")], &[], SettingKind::Text, "Ansible managed"),
    setting("DEFAULT_MODULE_PATH", &[("defaults", "library")], &["ANSIBLE_LIBRARY"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/modules:/usr/share/ansible/plugins/modules"),
    setting("DEFAULT_NO_LOG", &[("defaults", "no_log")], &["ANSIBLE_NO_LOG"], SettingKind::Bool, "False"),
    setting("DEFAULT_NULL_REPRESENTATION", &[("defaults", "null_representation")], &["ANSIBLE_NULL_REPRESENTATION"], SettingKind::Text, ""),
    setting("DEFAULT_POLL_INTERVAL", &[("defaults", "poll_interval")], &["ANSIBLE_POLL_INTERVAL"], SettingKind::Integer, "15"),
    setting("DEFAULT_PRIVATE_KEY_FILE", &[("defaults", "private_key_file")], &["ANSIBLE_PRIVATE_KEY_FILE"], SettingKind::Path, ""),
    setting("DEFAULT_PRIVATE_ROLE_VARS", &[("defaults", "private_role_vars")], &["ANSIBLE_PRIVATE_ROLE_VARS"], SettingKind::Bool, "False"),
    setting("DEFAULT_REMOTE_PORT", &[("defaults", "remote_port")], &["ANSIBLE_REMOTE_PORT"], SettingKind::Integer, ""),
    setting("DEFAULT_REMOTE_USER", &[("defaults", "remote_user")], &["ANSIBLE_REMOTE_USER"], SettingKind::Text, ""),
    setting("DEFAULT_ROLES_PATH", &[("defaults", "roles_path")], &["ANSIBLE_ROLES_PATH"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/roles:/usr/share/ansible/roles:/etc/ansible/roles"),
    setting("DEFAULT_STDOUT_CALLBACK", &[("defaults", "stdout_callback")], &["ANSIBLE_STDOUT_CALLBACK"], SettingKind::Text, "default"),
    setting("DEFAULT_STRATEGY", &[("defaults", "strategy")], &["ANSIBLE_STRATEGY"], SettingKind::OneOf(STRATEGIES), "linear"),
    setting("DEFAULT_TEST_PLUGIN_PATH", &[("defaults", "test_plugins")], &["ANSIBLE_TEST_PLUGINS"], SettingKind::PathSpec, "{{ANSIBLE_HOME}}/plugins/test:/usr/share/ansible/plugins/test"), // For ansible-core.
    setting("DEFAULT_TIMEOUT", &[("defaults", "timeout")], &["ANSIBLE_TIMEOUT"], SettingKind::Integer, "10"),
    setting("DEFAULT_TRANSPORT", &[("defaults", "transport")], &["ANSIBLE_TRANSPORT"], SettingKind::Text, "ssh"),
    setting("DEFAULT_UNDEFINED_VAR_BEHAVIOR", &[("defaults", "error_on_undefined_vars")], &["ANSIBLE_ERROR_ON_UNDEFINED_VARS"], SettingKind::Bool, "True"),
    setting("DEFAULT_VAULT_ENCRYPT_IDENTITY", &[("defaults", "vault_encrypt_identity")], &["ANSIBLE_VAULT_ENCRYPT_IDENTITY"], SettingKind::Text, ""),
    setting("DEFAULT_VAULT_IDENTITY", &[("defaults", "vault_identity")], &["ANSIBLE_VAULT_IDENTITY"], SettingKind::Text, "default"),
    setting("DEFAULT_VAULT_IDENTITY_LIST", &[("defaults", "vault_identity_list")], &["ANSIBLE_VAULT_IDENTITY_LIST"], SettingKind::List, ""),
    setting("DEFAULT_VAULT_ID_MATCH", &[("defaults", "vault_id_match")], &["ANSIBLE_VAULT_ID_MATCH"], SettingKind::Bool, "False"),
    setting("DEFAULT_VAULT_PASSWORD_FILE", &[("defaults", "vault_password_file")], &["ANSIBLE_VAULT_PASSWORD_FILE"], SettingKind::Path, ""),
    setting("DEFAULT_VERBOSITY", &[("defaults", "verbosity")], &["ANSIBLE_VERBOSITY"], SettingKind::Integer, "0"),
    setting("DIFF_ALWAYS", &[("diff", "always")], &["ANSIBLE_DIFF_ALWAYS"], SettingKind::Bool, "False"),
    setting("DISPLAY_ARGS_TO_STDOUT", &[("defaults", "display_args_to_stdout")], &["ANSIBLE_DISPLAY_ARGS_TO_STDOUT"], SettingKind::Bool, "False"),
    setting("DUPLICATE_YAML_DICT_KEY", &[("defaults", "duplicate_dict_key")], &["ANSIBLE_DUPLICATE_YAML_DICT_KEY"], SettingKind::OneOf(&["warn", "error", "ignore"]), "warn"),
    setting("EDITOR", &[("defaults", "editor")], &["EDITOR", "ANSIBLE_EDITOR"], SettingKind::Text, "vi"),
    setting("ERROR_ON_MISSING_HANDLER", &[("defaults", "error_on_missing_handler")], &["ANSIBLE_ERROR_ON_MISSING_HANDLER"], SettingKind::Bool, "True"),
    setting("FACTS_MODULES", &[("defaults", "facts_modules")], &["ANSIBLE_FACTS_MODULES"], SettingKind::List, "smart"),
    setting("HOST_KEY_CHECKING", &[("defaults", "host_key_checking")], &["ANSIBLE_HOST_KEY_CHECKING"], SettingKind::Bool, "True"),
    setting("HOST_PATTERN_MISMATCH", &[("inventory", "host_pattern_mismatch")], &["ANSIBLE_HOST_PATTERN_MISMATCH"], SettingKind::OneOf(&["warning", "error", "ignore"]), "warning"),
    setting("INJECT_FACTS_AS_VARS", &[("defaults", "inject_facts_as_vars")], &["ANSIBLE_INJECT_FACT_VARS"], SettingKind::Bool, "True"),
    setting("INTERPRETER_PYTHON", &[("defaults", "interpreter_python")], &["ANSIBLE_PYTHON_INTERPRETER"], SettingKind::Text, "auto"),
    setting("INVENTORY_ANY_UNPARSED_IS_FAILED", &[("inventory", "any_unparsed_is_failed")], &["ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED"], SettingKind::Bool, "False"),
    setting("INVENTORY_ENABLED", &[("inventory", "enable_plugins")], &["ANSIBLE_INVENTORY_ENABLED"], SettingKind::List, "host_list, script, auto, yaml, ini, toml"), // For ansible-core.
    setting("INVENTORY_EXPORT", &[("inventory", "export")], &["ANSIBLE_INVENTORY_EXPORT"], SettingKind::Bool, "False"),
    setting("INVENTORY_IGNORE_EXTS", &[("defaults", "inventory_ignore_extensions"), ("inventory", "ignore_extensions")], &["ANSIBLE_INVENTORY_IGNORE"], SettingKind::List, ".pyc, .pyo, .swp, .bak, ~, .rpm, .md, .txt, .rst, .orig, .ini, .cfg, .retry"),
    setting("INVENTORY_IGNORE_PATTERNS", &[("defaults", "inventory_ignore_patterns"), ("inventory", "ignore_patterns")], &["ANSIBLE_INVENTORY_IGNORE_REGEX"], SettingKind::List, ""),
    setting("INVENTORY_UNPARSED_IS_FAILED", &[("inventory", "unparsed_is_failed")], &["ANSIBLE_INVENTORY_UNPARSED_FAILED"], SettingKind::Bool, "False"),
    setting("INVENTORY_UNPARSED_WARNING", &[("inventory", "inventory_unparsed_warning")], &["ANSIBLE_INVENTORY_UNPARSED_WARNING"], SettingKind::Bool, "True"),
    setting("LOCALHOST_WARNING", &[("defaults", "localhost_warning")], &["ANSIBLE_LOCALHOST_WARNING"], SettingKind::Bool, "True"),
    setting("PAGER", &[("defaults", "pager")], &["PAGER", "ANSIBLE_PAGER"], SettingKind::Text, "less"),
    setting("RETRY_FILES_ENABLED", &[("defaults", "retry_files_enabled")], &["ANSIBLE_RETRY_FILES_ENABLED"], SettingKind::Bool, "False"),
    setting("RETRY_FILES_SAVE_PATH", &[("defaults", "retry_files_save_path")], &["ANSIBLE_RETRY_FILES_SAVE_PATH"], SettingKind::Path, ""),
    setting("SSH_ARGS", &[("ssh_connection", "ssh_args")], &["ANSIBLE_SSH_ARGS"], SettingKind::Text, ""),
    setting("SSH_COMMON_ARGS", &[("ssh_connection", "ssh_common_args")], &["ANSIBLE_SSH_COMMON_ARGS"], SettingKind::Text, ""),
    setting("SSH_EXTRA_ARGS", &[("ssh_connection", "ssh_extra_args")], &["ANSIBLE_SSH_EXTRA_ARGS"], SettingKind::Text, ""),
    setting("TAGS_RUN", &[("tags", "run")], &["ANSIBLE_RUN_TAGS"], SettingKind::List, ""),
    setting("TAGS_SKIP", &[("tags", "skip")], &["ANSIBLE_SKIP_TAGS"], SettingKind::List, ""),
    setting("TASK_TIMEOUT", &[("defaults", "task_timeout")], &["ANSIBLE_TASK_TIMEOUT"], SettingKind::Integer, "0"),
    setting("VARIABLE_PRECEDENCE", &[("defaults", "precedence")], &["ANSIBLE_PRECEDENCE"], SettingKind::List, "all_inventory, groups_inventory, all_plugins_inventory, all_plugins_play, groups_plugins_inventory, groups_plugins_play"),
    setting("YAML_FILENAME_EXTENSIONS", &[("defaults", "yaml_valid_extensions")], &["ANSIBLE_YAML_FILENAME_EXT"], SettingKind::List, ".yml, .yaml, .json"),
    setting("check_mode_markers", &[("defaults", "check_mode_markers")], &["ANSIBLE_CHECK_MODE_MARKERS"], SettingKind::Bool, "False"),
    setting("display_failed_stderr", &[("defaults", "display_failed_stderr")], &["ANSIBLE_DISPLAY_FAILED_STDERR"], SettingKind::Bool, "False"),
    setting("display_ok_hosts", &[("defaults", "display_ok_hosts")], &["ANSIBLE_DISPLAY_OK_HOSTS"], SettingKind::Bool, "True"),
    setting("display_skipped_hosts", &[("defaults", "display_skipped_hosts")], &["ANSIBLE_DISPLAY_SKIPPED_HOSTS"], SettingKind::Bool, "True"),
    setting("junit_fail_on_change", &[], &["JUNIT_FAIL_ON_CHANGE"], SettingKind::Bool, "False"),
    setting("junit_fail_on_ignore", &[], &["JUNIT_FAIL_ON_IGNORE"], SettingKind::Bool, "False"),
    setting("junit_hide_task_arguments", &[], &["JUNIT_HIDE_TASK_ARGUMENTS"], SettingKind::Bool, "False"),
    setting("junit_include_setup_tasks_in_report", &[], &["JUNIT_INCLUDE_SETUP_TASKS_IN_REPORT"], SettingKind::Bool, "True"),
    setting("junit_output_dir", &[], &["JUNIT_OUTPUT_DIR"], SettingKind::Path, "~/.ansible.log"),
    setting("junit_task_class", &[], &["JUNIT_TASK_CLASS"], SettingKind::Bool, "False"),
    setting("junit_task_relative_path", &[], &["JUNIT_TASK_RELATIVE_PATH"], SettingKind::Path, ""),
    setting("junit_test_case_prefix", &[], &["JUNIT_TEST_CASE_PREFIX"], SettingKind::Text, ""),
    setting("pretty_results", &[("defaults", "callback_format_pretty")], &["ANSIBLE_CALLBACK_FORMAT_PRETTY"], SettingKind::Text, ""),
    setting("profile_tasks_output_limit", &[("callback_profile_tasks", "task_output_limit")], &["PROFILE_TASKS_TASK_OUTPUT_LIMIT"], SettingKind::Text, "20"),
    setting("profile_tasks_sort_order", &[("callback_profile_tasks", "sort_order")], &["PROFILE_TASKS_SORT_ORDER"], ORDERS, "descending"),
    setting("profile_tasks_summary_only", &[("callback_profile_tasks", "summary_only")], &["PROFILE_TASKS_SUMMARY_ONLY"], SettingKind::Bool, "False"),
    setting("result_format", &[("defaults", "callback_result_format")], &["ANSIBLE_CALLBACK_RESULT_FORMAT"], FORMATS, "json"),
    setting("show_custom_stats", &[("defaults", "show_custom_stats")], &["ANSIBLE_SHOW_CUSTOM_STATS"], SettingKind::Bool, "False"),
    setting("show_per_host_start", &[("defaults", "show_per_host_start")], &["ANSIBLE_SHOW_PER_HOST_START"], SettingKind::Bool, "False"),
    setting("show_task_path_on_failure", &[("defaults", "show_task_path_on_failure")], &["ANSIBLE_SHOW_TASK_PATH_ON_FAILURE"], SettingKind::Bool, "False"),
];

/// Returns all known settings: the supported ones, then the unsupported ones.
pub(super) fn all() -> impl Iterator<Item = &'static SettingSpec> {
    let unsupported = super::unsupported::all().map(|setting| setting.spec);
    SETTINGS.iter().chain(unsupported)
}

pub(crate) fn find(name: &str) -> Option<&'static SettingSpec> {
    all().find(|setting| setting.name == name)
}
