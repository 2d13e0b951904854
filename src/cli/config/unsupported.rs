//! The Ansible settings that kopsrun ignores, each with the reason. Their values are still
//! available to `lookup('config')`.

use super::table::SettingKind::{Bool, Integer, Json, List, Path, PathSpec, Text};
use super::table::{SettingSpec, setting};

/// Groups of settings, each with the reason why kopsrun ignores them.
type SettingGroups = &'static [(&'static str, &'static [SettingSpec])];

/// Settings that change what Ansible does with a playbook. A run warns if one of them differs from
/// its default.
#[rustfmt::skip]
const WITH_WARNING: SettingGroups = &[
    ("A fixed salt weakens encryption. Every vault gets a random salt.", &[
        setting("VAULT_ENCRYPT_SALT", &[("defaults", "vault_encrypt_salt")], &["ANSIBLE_VAULT_ENCRYPT_SALT"], Text, ""),
    ]),
    ("The log file has the verbosity of the terminal. Use -v.", &[
        setting("LOG_VERBOSITY", &[("defaults", "log_verbosity")], &["ANSIBLE_LOG_VERBOSITY"], Integer, ""),
    ]),
    ("Group names are never changed.", &[
        setting("TRANSFORM_INVALID_GROUP_CHARS", &[("defaults", "force_valid_group_names")], &["ANSIBLE_TRANSFORM_INVALID_GROUP_CHARS"], Text, "never"),
    ]),
    ("An unknown task keyword is always an error.", &[
        setting("INVALID_TASK_ATTRIBUTE_FAILED", &[("defaults", "invalid_task_attribute_failed")], &["ANSIBLE_INVALID_TASK_ATTRIBUTE_FAILED"], Bool, "True"),
    ]),
    ("Module arguments and results are checked as with Ansible's defaults.", &[
        setting("MODULE_STRICT_UTF8_RESPONSE", &[("defaults", "module_strict_utf8_response")], &["ANSIBLE_MODULE_STRICT_UTF8_RESPONSE"], Bool, "True"),
        setting("STRING_CONVERSION_ACTION", &[("defaults", "string_conversion_action")], &["ANSIBLE_STRING_CONVERSION_ACTION"], Text, "warn"),
    ]),
    ("Use -m for the module and -a for its arguments.", &[
        setting("DEFAULT_MODULE_ARGS", &[("defaults", "module_args")], &["ANSIBLE_MODULE_ARGS"], Text, ""),
        setting("DEFAULT_MODULE_NAME", &[("defaults", "module_name")], &[], Text, "command"),
    ]),
    ("Variables come only from group_vars and host_vars, not from vars plugins.", &[
        setting("DEFAULT_VARS_PLUGIN_PATH", &[("defaults", "vars_plugins")], &["ANSIBLE_VARS_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/vars:/usr/share/ansible/plugins/vars"),
        setting("VARIABLE_PLUGINS_ENABLED", &[("defaults", "vars_plugins_enabled")], &["ANSIBLE_VARS_ENABLED"], List, "host_group_vars"),
    ]),
    ("No module is blocked.", &[
        setting("PLUGIN_FILTERS_CFG", &[("defaults", "plugin_filters_cfg")], &[], Path, ""),
    ]),
    ("Use --playbook-dir, or specify the playbook.", &[
        setting("PLAYBOOK_DIR", &[("defaults", "playbook_dir")], &["ANSIBLE_PLAYBOOK_DIR"], Path, ""),
    ]),
    ("group_vars and host_vars are read next to the inventory and the playbook only.", &[
        setting("PLAYBOOK_VARS_ROOT", &[("defaults", "playbook_vars_root")], &["ANSIBLE_PLAYBOOK_VARS_ROOT"], Text, "top"),
    ]),
    ("There is no debugger. Use `kopsrun runs show` to inspect a failed task.", &[
        setting("ENABLE_TASK_DEBUGGER", &[("defaults", "enable_task_debugger")], &["ANSIBLE_ENABLE_TASK_DEBUGGER"], Bool, "False"),
    ]),
    ("Only Ansible's default filters keep their result as text. Add `| string`.", &[
        setting("STRING_TYPE_FILTERS", &[("jinja2", "dont_type_filters")], &["ANSIBLE_STRING_TYPE_FILTERS"], List, "string, to_json, to_nice_json, to_yaml, to_nice_yaml, ppretty, json"),
    ]),
    ("Privilege escalation to the login user works as with Ansible's default.", &[
        setting("BECOME_ALLOW_SAME_USER", &[("privilege_escalation", "become_allow_same_user")], &["ANSIBLE_BECOME_ALLOW_SAME_USER"], Bool, "False"),
    ]),
    ("Python modules run with the host's limit of open files.", &[
        setting("PYTHON_MODULE_RLIMIT_NOFILE", &[("defaults", "python_module_rlimit_nofile")], &["ANSIBLE_PYTHON_MODULE_RLIMIT_NOFILE"], Integer, "0"),
    ]),
];

/// Settings that change only Ansible's internals or the layout of its output.
#[rustfmt::skip]
const MEANINGLESS: SettingGroups = &[
    ("Use --output to choose another output format.", &[
        setting("VERBOSE_TO_STDERR", &[("defaults", "verbose_to_stderr")], &["ANSIBLE_VERBOSE_TO_STDERR"], Bool, "False"),
    ]),
    ("Diffs always show three lines of context.", &[
        setting("DIFF_CONTEXT", &[("diff", "context")], &["ANSIBLE_DIFF_CONTEXT"], Integer, "3"),
        setting("MAX_FILE_SIZE_FOR_DIFF", &[("defaults", "max_diff_size")], &["ANSIBLE_MAX_DIFF_SIZE"], Integer, "104448"),
    ]),
    ("Every run is recorded: `kopsrun runs`.", &[
        setting("DEFAULT_DEBUG", &[("defaults", "debug")], &["ANSIBLE_DEBUG"], Bool, "False"),
        setting("DEFAULT_LOG_FILTER", &[("defaults", "log_filter")], &["ANSIBLE_LOG_FILTER"], List, ""),
        setting("TARGET_LOG_INFO", &[("defaults", "target_log_info")], &["ANSIBLE_TARGET_LOG_INFO"], Text, ""),
    ]),
    ("Only Linux hosts are supported.", &[
        setting("WIN_ASYNC_STARTUP_TIMEOUT", &[("defaults", "win_async_startup_timeout")], &["ANSIBLE_WIN_ASYNC_STARTUP_TIMEOUT"], Integer, "5"),
    ]),
    ("Modules do not write to syslog.", &[
        setting("DEFAULT_NO_TARGET_SYSLOG", &[("defaults", "no_target_syslog")], &["ANSIBLE_NO_TARGET_SYSLOG"], Bool, "False"),
        setting("DEFAULT_SYSLOG_FACILITY", &[("defaults", "syslog_facility")], &["ANSIBLE_SYSLOG_FACILITY"], Text, "LOG_USER"),
    ]),
    ("Network devices are not supported.", &[
        setting("ANSIBLE_CONNECTION_PATH", &[("persistent_connection", "ansible_connection_path")], &["ANSIBLE_CONNECTION_PATH"], Path, ""),
        setting("CONNECTION_FACTS_MODULES", &[], &[], Json, r#"{"asa": "ansible.legacy.asa_facts", "cisco.asa.asa": "cisco.asa.asa_facts", "eos": "ansible.legacy.eos_facts", "arista.eos.eos": "arista.eos.eos_facts", "frr": "ansible.legacy.frr_facts", "frr.frr.frr": "frr.frr.frr_facts", "ios": "ansible.legacy.ios_facts", "cisco.ios.ios": "cisco.ios.ios_facts", "iosxr": "ansible.legacy.iosxr_facts", "cisco.iosxr.iosxr": "cisco.iosxr.iosxr_facts", "junos": "ansible.legacy.junos_facts", "junipernetworks.junos.junos": "junipernetworks.junos.junos_facts", "nxos": "ansible.legacy.nxos_facts", "cisco.nxos.nxos": "cisco.nxos.nxos_facts", "vyos": "ansible.legacy.vyos_facts", "vyos.vyos.vyos": "vyos.vyos.vyos_facts", "exos": "ansible.legacy.exos_facts", "extreme.exos.exos": "extreme.exos.exos_facts", "slxos": "ansible.legacy.slxos_facts", "extreme.slxos.slxos": "extreme.slxos.slxos_facts", "voss": "ansible.legacy.voss_facts", "extreme.voss.voss": "extreme.voss.voss_facts", "ironware": "ansible.legacy.ironware_facts", "community.network.ironware": "community.network.ironware_facts"}"#),
        setting("NETCONF_SSH_CONFIG", &[("netconf_connection", "ssh_config")], &["ANSIBLE_NETCONF_SSH_CONFIG"], Text, ""),
        setting("NETWORK_GROUP_MODULES", &[("defaults", "network_group_modules")], &["ANSIBLE_NETWORK_GROUP_MODULES"], List, "eos, nxos, ios, iosxr, junos, enos, ce, vyos, sros, dellos9, dellos10, dellos6, asa, aruba, aireos, bigip, ironware, onyx, netconf, exos, voss, slxos"),
        setting("PERSISTENT_COMMAND_TIMEOUT", &[("persistent_connection", "command_timeout")], &["ANSIBLE_PERSISTENT_COMMAND_TIMEOUT"], Integer, "30"),
        setting("PERSISTENT_CONNECT_RETRY_TIMEOUT", &[("persistent_connection", "connect_retry_timeout")], &["ANSIBLE_PERSISTENT_CONNECT_RETRY_TIMEOUT"], Integer, "15"),
        setting("PERSISTENT_CONNECT_TIMEOUT", &[("persistent_connection", "connect_timeout")], &["ANSIBLE_PERSISTENT_CONNECT_TIMEOUT"], Integer, "30"),
        setting("PERSISTENT_CONTROL_PATH_DIR", &[("persistent_connection", "control_path_dir")], &["ANSIBLE_PERSISTENT_CONTROL_PATH_DIR"], Path, "{{ANSIBLE_HOME}}/pc"),
        setting("USE_PERSISTENT_CONNECTIONS", &[("defaults", "use_persistent_connections")], &["ANSIBLE_USE_PERSISTENT_CONNECTIONS"], Bool, "False"),
    ]),
    ("This setting is only for Ansible's own tests.", &[
        setting("COVERAGE_REMOTE_OUTPUT", &[], &["_ANSIBLE_COVERAGE_REMOTE_OUTPUT"], Text, ""),
        setting("COVERAGE_REMOTE_PATHS", &[], &["_ANSIBLE_COVERAGE_REMOTE_PATH_FILTER"], Text, "*"),
    ]),
    ("Modules are part of the agent: no files are copied for a task.", &[
        setting("ANSIBLE_PIPELINING", &[("defaults", "pipelining"), ("connection", "pipelining")], &["ANSIBLE_PIPELINING"], Bool, "False"),
        setting("DEFAULT_KEEP_REMOTE_FILES", &[("defaults", "keep_remote_files")], &["ANSIBLE_KEEP_REMOTE_FILES"], Bool, "False"),
        setting("DEFAULT_MODULE_COMPRESSION", &[("defaults", "module_compression")], &[], Text, "ZIP_DEFLATED"),
        setting("pipelining", &[("ssh_connection", "pipelining")], &["ANSIBLE_SSH_PIPELINING"], Bool, "False"),
        setting("remote_tmp", &[("defaults", "remote_tmp")], &["ANSIBLE_REMOTE_TEMP", "ANSIBLE_REMOTE_TMP"], Text, "~/.ansible/tmp"),
    ]),
    ("Only Python plugins use it. They run in ansible-core, which reads it itself.", &[
        setting("DOC_FRAGMENT_PLUGIN_PATH", &[("defaults", "doc_fragment_plugins")], &["ANSIBLE_DOC_FRAGMENT_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/doc_fragments:/usr/share/ansible/plugins/doc_fragments"),
        setting("INVENTORY_CACHE_ENABLED", &[("inventory", "cache")], &["ANSIBLE_INVENTORY_CACHE"], Bool, "False"),
        setting("INVENTORY_CACHE_PLUGIN", &[("inventory", "cache_plugin")], &["ANSIBLE_INVENTORY_CACHE_PLUGIN"], Text, ""),
        setting("INVENTORY_CACHE_PLUGIN_CONNECTION", &[("inventory", "cache_connection")], &["ANSIBLE_INVENTORY_CACHE_CONNECTION"], Text, ""),
        setting("INVENTORY_CACHE_PLUGIN_PREFIX", &[("inventory", "cache_prefix")], &["ANSIBLE_INVENTORY_CACHE_PLUGIN_PREFIX"], Text, "ansible_inventory_"),
        setting("INVENTORY_CACHE_TIMEOUT", &[("inventory", "cache_timeout")], &["ANSIBLE_INVENTORY_CACHE_TIMEOUT"], Integer, "3600"),
    ]),
    ("Of Ansible's Python plugins, only filters, tests, lookups, actions, inventories and callbacks run.", &[
        setting("BECOME_PLUGIN_PATH", &[("defaults", "become_plugins")], &["ANSIBLE_BECOME_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/become:/usr/share/ansible/plugins/become"),
        setting("DEFAULT_CACHE_PLUGIN_PATH", &[("defaults", "cache_plugins")], &["ANSIBLE_CACHE_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/cache:/usr/share/ansible/plugins/cache"),
        setting("DEFAULT_CLICONF_PLUGIN_PATH", &[("defaults", "cliconf_plugins")], &["ANSIBLE_CLICONF_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/cliconf:/usr/share/ansible/plugins/cliconf"),
        setting("DEFAULT_CONNECTION_PLUGIN_PATH", &[("defaults", "connection_plugins")], &["ANSIBLE_CONNECTION_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/connection:/usr/share/ansible/plugins/connection"),
        setting("DEFAULT_HTTPAPI_PLUGIN_PATH", &[("defaults", "httpapi_plugins")], &["ANSIBLE_HTTPAPI_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/httpapi:/usr/share/ansible/plugins/httpapi"),
        setting("DEFAULT_LOAD_CALLBACK_PLUGINS", &[("defaults", "bin_ansible_callbacks")], &["ANSIBLE_LOAD_CALLBACK_PLUGINS"], Bool, "False"),
        setting("DEFAULT_MODULE_UTILS_PATH", &[("defaults", "module_utils")], &["ANSIBLE_MODULE_UTILS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/module_utils:/usr/share/ansible/plugins/module_utils"),
        setting("DEFAULT_NETCONF_PLUGIN_PATH", &[("defaults", "netconf_plugins")], &["ANSIBLE_NETCONF_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/netconf:/usr/share/ansible/plugins/netconf"),
        setting("DEFAULT_STRATEGY_PLUGIN_PATH", &[("defaults", "strategy_plugins")], &["ANSIBLE_STRATEGY_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/strategy:/usr/share/ansible/plugins/strategy"),
        setting("DEFAULT_TERMINAL_PLUGIN_PATH", &[("defaults", "terminal_plugins")], &["ANSIBLE_TERMINAL_PLUGINS"], PathSpec, "{{ANSIBLE_HOME}}/plugins/terminal:/usr/share/ansible/plugins/terminal"),
        setting("MODULE_IGNORE_EXTS", &[("defaults", "module_ignore_exts")], &["ANSIBLE_MODULE_IGNORE_EXTS"], List, ".pyc, .pyo, .swp, .bak, ~, .rpm, .md, .txt, .rst, .yaml, .yml, .ini"),
        setting("OLD_PLUGIN_CACHE_CLEARING", &[("defaults", "old_plugin_cache_clear")], &["ANSIBLE_OLD_PLUGIN_CACHE_CLEAR"], Bool, "False"),
        setting("RUN_VARS_PLUGINS", &[("defaults", "run_vars_plugins")], &["ANSIBLE_RUN_VARS_PLUGINS"], Text, "demand"),
        setting("VALIDATE_ACTION_GROUP_METADATA", &[("defaults", "validate_action_group_metadata")], &["ANSIBLE_VALIDATE_ACTION_GROUP_METADATA"], Bool, "True"),
    ]),
    ("Temporary files use the system's directory (TMPDIR).", &[
        setting("DEFAULT_LOCAL_TMP", &[("defaults", "local_tmp")], &["ANSIBLE_LOCAL_TEMP"], Path, "{{ANSIBLE_HOME}}/tmp"),
    ]),
    ("The agent asks the kernel which file systems support SELinux labels.", &[
        setting("DEFAULT_LIBVIRT_LXC_NOSECLABEL", &[("selinux", "libvirt_lxc_noseclabel")], &["ANSIBLE_LIBVIRT_LXC_NOSECLABEL"], Bool, "False"),
        setting("DEFAULT_SELINUX_SPECIAL_FS", &[("selinux", "special_context_filesystems")], &["ANSIBLE_SELINUX_SPECIAL_FS"], List, "fuse, nfs, vboxsf, ramfs, 9p, vfat"),
    ]),
    ("The colours are fixed; NO_COLOR turns them off.", &[
        setting("COLOR_CHANGED", &[("colors", "changed")], &["ANSIBLE_COLOR_CHANGED"], Text, "yellow"),
        setting("COLOR_CONSOLE_PROMPT", &[("colors", "console_prompt")], &["ANSIBLE_COLOR_CONSOLE_PROMPT"], Text, "white"),
        setting("COLOR_DEBUG", &[("colors", "debug")], &["ANSIBLE_COLOR_DEBUG"], Text, "dark gray"),
        setting("COLOR_DEPRECATE", &[("colors", "deprecate")], &["ANSIBLE_COLOR_DEPRECATE"], Text, "purple"),
        setting("COLOR_DIFF_ADD", &[("colors", "diff_add")], &["ANSIBLE_COLOR_DIFF_ADD"], Text, "green"),
        setting("COLOR_DIFF_LINES", &[("colors", "diff_lines")], &["ANSIBLE_COLOR_DIFF_LINES"], Text, "cyan"),
        setting("COLOR_DIFF_REMOVE", &[("colors", "diff_remove")], &["ANSIBLE_COLOR_DIFF_REMOVE"], Text, "red"),
        setting("COLOR_DOC_CONSTANT", &[("colors", "doc_constant")], &["ANSIBLE_COLOR_DOC_CONSTANT"], Text, "dark gray"),
        setting("COLOR_DOC_DEPRECATED", &[("colors", "doc_deprecated")], &["ANSIBLE_COLOR_DOC_DEPRECATED"], Text, "magenta"),
        setting("COLOR_DOC_LINK", &[("colors", "doc_link")], &["ANSIBLE_COLOR_DOC_LINK"], Text, "cyan"),
        setting("COLOR_DOC_MODULE", &[("colors", "doc_module")], &["ANSIBLE_COLOR_DOC_MODULE"], Text, "yellow"),
        setting("COLOR_DOC_PLUGIN", &[("colors", "doc_plugin")], &["ANSIBLE_COLOR_DOC_PLUGIN"], Text, "yellow"),
        setting("COLOR_DOC_REFERENCE", &[("colors", "doc_reference")], &["ANSIBLE_COLOR_DOC_REFERENCE"], Text, "magenta"),
        setting("COLOR_ERROR", &[("colors", "error")], &["ANSIBLE_COLOR_ERROR"], Text, "red"),
        setting("COLOR_HIGHLIGHT", &[("colors", "highlight")], &["ANSIBLE_COLOR_HIGHLIGHT"], Text, "white"),
        setting("COLOR_INCLUDED", &[("colors", "included")], &["ANSIBLE_COLOR_INCLUDED"], Text, "cyan"),
        setting("COLOR_OK", &[("colors", "ok")], &["ANSIBLE_COLOR_OK"], Text, "green"),
        setting("COLOR_SKIP", &[("colors", "skip")], &["ANSIBLE_COLOR_SKIP"], Text, "cyan"),
        setting("COLOR_UNREACHABLE", &[("colors", "unreachable")], &["ANSIBLE_COLOR_UNREACHABLE"], Text, "bright red"),
        setting("COLOR_VERBOSE", &[("colors", "verbose")], &["ANSIBLE_COLOR_VERBOSE"], Text, "blue"),
        setting("COLOR_WARN", &[("colors", "warn")], &["ANSIBLE_COLOR_WARN"], Text, "bright purple"),
    ]),
    ("There is no debugger. Use `kopsrun runs show` to inspect a failed task.", &[
        setting("TASK_DEBUGGER_IGNORE_ERRORS", &[("defaults", "task_debugger_ignore_errors")], &["ANSIBLE_TASK_DEBUGGER_IGNORE_ERRORS"], Bool, "True"),
    ]),
    ("paramiko is not used. Its connections use kopsrun's own SSH client.", &[
        setting("PARAMIKO_HOST_KEY_AUTO_ADD", &[("paramiko_connection", "host_key_auto_add")], &["ANSIBLE_PARAMIKO_HOST_KEY_AUTO_ADD"], Bool, "False"),
        setting("PARAMIKO_LOOK_FOR_KEYS", &[("paramiko_connection", "look_for_keys")], &["ANSIBLE_PARAMIKO_LOOK_FOR_KEYS"], Bool, "True"),
    ]),
    ("`kopsrun doc` is offline.", &[
        setting("DOCSITE_ROOT_URL", &[("defaults", "docsite_root_url")], &[], Text, "https://docs.ansible.com/ansible-core/"),
    ]),
    ("kopsrun does not download roles or collections. Use ansible-galaxy.", &[
        setting("GALAXY_CACHE_DIR", &[("galaxy", "cache_dir")], &["ANSIBLE_GALAXY_CACHE_DIR"], Path, "{{ANSIBLE_HOME}}/galaxy_cache"),
        setting("GALAXY_COLLECTION_IMPORT_POLL_FACTOR", &[], &["ANSIBLE_GALAXY_COLLECTION_IMPORT_POLL_FACTOR"], Json, "1.5"),
        setting("GALAXY_COLLECTION_IMPORT_POLL_INTERVAL", &[], &["ANSIBLE_GALAXY_COLLECTION_IMPORT_POLL_INTERVAL"], Json, "2.0"),
        setting("GALAXY_COLLECTION_SKELETON", &[("galaxy", "collection_skeleton")], &["ANSIBLE_GALAXY_COLLECTION_SKELETON"], Path, ""),
        setting("GALAXY_COLLECTION_SKELETON_IGNORE", &[("galaxy", "collection_skeleton_ignore")], &["ANSIBLE_GALAXY_COLLECTION_SKELETON_IGNORE"], List, "^.git$, ^.*/.git_keep$"),
        setting("GALAXY_DISABLE_GPG_VERIFY", &[("galaxy", "disable_gpg_verify")], &["ANSIBLE_GALAXY_DISABLE_GPG_VERIFY"], Bool, "False"),
        setting("GALAXY_DISPLAY_PROGRESS", &[("galaxy", "display_progress")], &["ANSIBLE_GALAXY_DISPLAY_PROGRESS"], Text, ""),
        setting("GALAXY_GPG_KEYRING", &[("galaxy", "gpg_keyring")], &["ANSIBLE_GALAXY_GPG_KEYRING"], Path, ""),
        setting("GALAXY_IGNORE_CERTS", &[("galaxy", "ignore_certs")], &["ANSIBLE_GALAXY_IGNORE"], Text, ""),
        setting("GALAXY_IGNORE_INVALID_SIGNATURE_STATUS_CODES", &[("galaxy", "ignore_signature_status_codes")], &["ANSIBLE_GALAXY_IGNORE_SIGNATURE_STATUS_CODES"], Text, ""),
        setting("GALAXY_REQUIRED_VALID_SIGNATURE_COUNT", &[("galaxy", "required_valid_signature_count")], &["ANSIBLE_GALAXY_REQUIRED_VALID_SIGNATURE_COUNT"], Text, "1"),
        setting("GALAXY_ROLE_SKELETON", &[("galaxy", "role_skeleton")], &["ANSIBLE_GALAXY_ROLE_SKELETON"], Path, ""),
        setting("GALAXY_ROLE_SKELETON_IGNORE", &[("galaxy", "role_skeleton_ignore")], &["ANSIBLE_GALAXY_ROLE_SKELETON_IGNORE"], List, "^.git$, ^.*/.git_keep$"),
        setting("GALAXY_SERVER", &[("galaxy", "server")], &["ANSIBLE_GALAXY_SERVER"], Text, "https://galaxy.ansible.com"),
        setting("GALAXY_SERVER_LIST", &[("galaxy", "server_list")], &["ANSIBLE_GALAXY_SERVER_LIST"], Text, ""),
        setting("GALAXY_SERVER_TIMEOUT", &[("galaxy", "server_timeout")], &["ANSIBLE_GALAXY_SERVER_TIMEOUT"], Integer, "60"),
        setting("GALAXY_TOKEN_PATH", &[("galaxy", "token_path")], &["ANSIBLE_GALAXY_TOKEN_PATH"], Path, "{{ANSIBLE_HOME}}/galaxy_token"),
    ]),
    ("kopsrun finds sudo and su itself and chooses their flags.", &[
        setting("AGNOSTIC_BECOME_PROMPT", &[("privilege_escalation", "agnostic_become_prompt")], &["ANSIBLE_AGNOSTIC_BECOME_PROMPT"], Bool, "True"),
        setting("DEFAULT_SU", &[("defaults", "su")], &["ANSIBLE_SU"], Bool, "False"),
    ]),
    ("kopsrun has its own warnings and shows each of them once.", &[
        setting("ACTION_WARNINGS", &[("defaults", "action_warnings")], &["ANSIBLE_ACTION_WARNINGS"], Bool, "True"),
        setting("DEPRECATION_WARNINGS", &[("defaults", "deprecation_warnings")], &["ANSIBLE_DEPRECATION_WARNINGS"], Bool, "True"),
        setting("DEVEL_WARNING", &[("defaults", "devel_warning")], &["ANSIBLE_DEVEL_WARNING"], Bool, "True"),
        setting("GALAXY_COLLECTIONS_PATH_WARNING", &[("galaxy", "collections_path_warning")], &["ANSIBLE_GALAXY_COLLECTIONS_PATH_WARNING"], Bool, "True"),
        setting("SYSTEM_WARNINGS", &[("defaults", "system_warnings")], &["ANSIBLE_SYSTEM_WARNINGS"], Bool, "True"),
    ]),
    ("kopsrun has no worker processes to wait for.", &[
        setting("DEFAULT_INTERNAL_POLL_INTERVAL", &[("defaults", "internal_poll_interval")], &[], Json, "0.001"),
        setting("WORKER_SHUTDOWN_POLL_COUNT", &[], &["ANSIBLE_WORKER_SHUTDOWN_POLL_COUNT"], Integer, "0"),
        setting("WORKER_SHUTDOWN_POLL_DELAY", &[], &["ANSIBLE_WORKER_SHUTDOWN_POLL_DELAY"], Json, "0.1"),
    ]),
    ("kopsrun prints no cows.", &[
        setting("ANSIBLE_COW_ACCEPTLIST", &[("defaults", "cowsay_enabled_stencils")], &["ANSIBLE_COW_ACCEPTLIST"], List, "bud-frogs, bunny, cheese, daemon, default, dragon, elephant-in-snake, elephant, eyes, hellokitty, kitty, luke-koala, meow, milk, moofasa, moose, ren, sheep, small, stegosaurus, stimpy, supermilker, three-eyes, turkey, turtle, tux, udder, vader-koala, vader, www"),
        setting("ANSIBLE_COW_PATH", &[("defaults", "cowpath")], &["ANSIBLE_COW_PATH"], Text, ""),
        setting("ANSIBLE_COW_SELECTION", &[("defaults", "cow_selection")], &["ANSIBLE_COW_SELECTION"], Text, "default"),
        setting("ANSIBLE_NOCOWS", &[("defaults", "nocows")], &["ANSIBLE_NOCOWS"], Bool, "False"),
    ]),
    ("Python is searched on the host's PATH. Set interpreter_python to choose one.", &[
        setting("INTERPRETER_PYTHON_FALLBACK", &[], &[], List, "python3.13, python3.12, python3.11, python3.10, python3.9, python3.8, /usr/bin/python3, python3"),
    ]),
    ("kopsrun's own SSH client keeps one connection per host. For retries, set ansible_ssh_retries.", &[
        setting("control_path", &[("ssh_connection", "control_path")], &["ANSIBLE_SSH_CONTROL_PATH"], Text, ""),
        setting("control_path_dir", &[("ssh_connection", "control_path_dir")], &["ANSIBLE_SSH_CONTROL_PATH_DIR"], Text, "~/.ansible/cp"),
        setting("reconnection_retries", &[("connection", "retries"), ("ssh_connection", "retries")], &["ANSIBLE_SSH_RETRIES"], Integer, "0"),
        setting("ssh_transfer_method", &[("ssh_connection", "transfer_method")], &["ANSIBLE_SSH_TRANSFER_METHOD"], Text, "smart"),
    ]),
];

/// A setting that kopsrun ignores.
pub(super) struct UnsupportedSetting {
    pub spec: &'static SettingSpec,
    pub reason: &'static str,
    /// True if the setting changes what Ansible does with a playbook.
    pub changes_meaning: bool,
}

pub(super) fn all() -> impl Iterator<Item = UnsupportedSetting> {
    let classes = [(WITH_WARNING, true), (MEANINGLESS, false)];
    classes.into_iter().flat_map(|(groups, changes_meaning)| {
        groups.iter().flat_map(move |&(reason, specs)| {
            specs.iter().map(move |spec| UnsupportedSetting {
                spec,
                reason,
                changes_meaning,
            })
        })
    })
}
