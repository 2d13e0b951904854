//! Arguments that several commands share. Those that ansible-playbook also has keep its names.

use crate::cli::vault_secrets::VaultSecretArgs;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0   success, or nothing to do
  1   error, such as a missing file, a wrong password or a full disk
  2   a host failed, an operation was rolled back, or `apply --plan` found drift
  3   an operation is stuck half-way and needs your decision
  4   a host is unreachable, or the input is invalid and nothing was started
  5   refused (failed precondition or conflicting options), nothing was changed
  6   another run holds the cluster lock
  64  the command line is wrong, such as a mistyped option
  99  interrupted
  250 a bug in kopsrun: please report it
`kopsrun explain CODE` explains an exit code or a message.";

/// How results are shown.
#[derive(Debug, Clone, Args)]
pub(crate) struct OutputArgs {
    /// Output format
    ///
    /// With json or yaml, runs print one object per line and lists print one document.
    #[arg(help_heading = "Output and records", hide_short_help = true, short, long, global = true, value_name = "FORMAT", value_enum, default_value_t = OutputStyle::Text, env = "KOPSRUN_OUTPUT")]
    pub output: OutputStyle,
    /// When to use colours
    #[arg(help_heading = "Output and records", hide_short_help = true, long, global = true, value_name = "WHEN", value_enum, default_value_t = ColorWhen::Auto)]
    pub color: ColorWhen,
    /// Show more: tasks and results (-v), connections (-vvv), everything (-vvvv)
    #[arg(help_heading = "Output and records", hide_short_help = true, short, long, global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// Show only failures and the final result of a run
    #[arg(
        help_heading = "Output and records",
        hide_short_help = true,
        long,
        global = true,
        conflicts_with = "verbose"
    )]
    pub quiet: bool,
}

/// What is written on standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OutputStyle {
    #[value(alias = "table")]
    Text,
    Json,
    Yaml,
    /// What `-o` means to the `ansible` command.
    #[value(hide = true)]
    Oneline,
}

/// The kind of output: text for people, or machine-readable data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutputFormat {
    Text,
    /// JSON or YAML: see `CommandContext::print_json`.
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ColorWhen {
    Auto,
    Always,
    Never,
}

/// Which hosts there are, and which of them are meant.
#[derive(Debug, Clone, Args)]
pub(crate) struct HostArgs {
    /// Inventory file or directory
    ///
    /// A YAML, INI or TOML file, a directory, or "host1,host2,". Can be repeated.
    #[arg(
        short,
        long = "inventory",
        alias = "inventory-file",
        value_name = "PATH",
        env = "KOPSRUN_INVENTORY",
        hide_env_values = true,
        value_delimiter = None
    )]
    pub inventory: Vec<PathBuf>,
    /// Limit to these hosts: a pattern, or @FILE with one host per line
    #[arg(short, long, value_name = "PATTERN")]
    pub limit: Option<String>,
    #[command(flatten)]
    pub secrets: VaultSecretArgs,
}

/// How hosts are reached.
#[derive(Debug, Clone, Args)]
pub(crate) struct ConnectionArgs {
    /// SSH user, unless the inventory sets one
    #[arg(help_heading = "Connection", short, long = "user", value_name = "USER")]
    pub user: Option<String>,
    /// SSH private key
    #[arg(
        help_heading = "Connection",
        long = "private-key",
        visible_alias = "key-file",
        value_name = "FILE"
    )]
    pub private_key: Option<PathBuf>,
    /// Additional ssh options for all connections
    #[arg(
        help_heading = "Connection",
        long = "ssh-common-args",
        value_name = "ARGS",
        allow_hyphen_values = true
    )]
    pub ssh_common_args: Option<String>,
    /// Additional options for ssh only, as in ansible-playbook
    #[arg(
        help_heading = "Connection",
        long = "ssh-extra-args",
        value_name = "ARGS",
        allow_hyphen_values = true
    )]
    pub ssh_extra_args: Option<String>,
    /// Ignored: accepted for compatibility with ansible-playbook
    #[arg(
        help_heading = "Connection",
        long = "sftp-extra-args",
        value_name = "ARGS",
        allow_hyphen_values = true,
        hide = true
    )]
    pub sftp_extra_args: Option<String>,
    /// Ignored: accepted for compatibility with ansible-playbook
    #[arg(
        help_heading = "Connection",
        long = "scp-extra-args",
        value_name = "ARGS",
        allow_hyphen_values = true,
        hide = true
    )]
    pub scp_extra_args: Option<String>,
    /// Connection type (ssh or local), unless the inventory sets one
    #[arg(
        help_heading = "Connection",
        short,
        long = "connection",
        value_name = "KIND"
    )]
    pub connection: Option<String>,
    /// How long to wait for an SSH connection [default: 10s]
    #[arg(
        help_heading = "Connection",
        short = 'T',
        long = "timeout",
        value_name = "TIME",
        value_parser = super::values::parse_plain_seconds::<u64>
    )]
    pub timeout: Option<u64>,
    /// Ask for the SSH password
    #[arg(
        help_heading = "Connection",
        short = 'k',
        long = "ask-pass",
        conflicts_with = "connection_password_file"
    )]
    pub ask_pass: bool,
    /// File with the SSH password, or a script that prints it
    #[arg(
        help_heading = "Connection",
        long = "connection-password-file",
        visible_alias = "conn-pass-file",
        value_name = "FILE"
    )]
    pub connection_password_file: Option<PathBuf>,
    /// Number of hosts to work on in parallel [default: 64 per CPU]
    #[arg(help_heading = "Connection", short, long, value_name = "N")]
    pub forks: Option<usize>,
    /// Accept the new or changed SSH host key of this host
    ///
    /// Use this after the machine was replaced. Can be repeated.
    #[arg(
        help_heading = "Connection",
        long = "accept-new-host-key",
        value_name = "HOST"
    )]
    pub accept_new_host_key: Vec<String>,
}

/// As whom tasks run.
#[derive(Debug, Clone, Args)]
pub(crate) struct BecomeArgs {
    /// Run tasks with privilege escalation
    #[arg(help_heading = "Privilege escalation", short = 'b', long = "become")]
    pub escalate: bool,
    /// Run tasks as this user
    #[arg(
        help_heading = "Privilege escalation",
        long = "become-user",
        value_name = "USER"
    )]
    pub become_user: Option<String>,
    /// Privilege escalation method: sudo or su
    #[arg(
        help_heading = "Privilege escalation",
        long = "become-method",
        value_name = "METHOD"
    )]
    pub become_method: Option<String>,
    /// Ask for the privilege escalation password
    #[arg(
        help_heading = "Privilege escalation",
        short = 'K',
        long = "ask-become-pass",
        conflicts_with = "become_password_file"
    )]
    pub ask_become_pass: bool,
    /// File with the become password, or a script that prints it
    #[arg(
        help_heading = "Privilege escalation",
        long = "become-password-file",
        visible_alias = "become-pass-file",
        value_name = "FILE"
    )]
    pub become_password_file: Option<PathBuf>,
}

/// Variables and modes of a run.
#[derive(Debug, Clone, Args)]
pub(crate) struct RunArgs {
    /// Set extra variables: k=v, JSON, YAML or @FILE
    ///
    /// They override all other variables. Can be repeated.
    #[arg(short = 'e', long = "extra-vars", value_name = "VARS")]
    pub extra_vars: Vec<String>,
    /// Show what would change without changing anything
    #[arg(short = 'C', long)]
    pub check: bool,
    /// Show a diff of each changed file
    #[arg(short = 'D', long)]
    pub diff: bool,
}

/// Where the records of runs are kept.
#[derive(Debug, Clone, Args)]
pub(crate) struct RecordArgs {
    /// Directory for run records
    #[arg(
        help_heading = "Output and records",
        long = "runs-dir",
        value_name = "DIR",
        env = "KOPSRUN_RUNS"
    )]
    pub runs_dir: Option<PathBuf>,
}
