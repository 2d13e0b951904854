//! The commands. Each has one file or folder, with its arguments and a function `run`.
//!
//! A new command needs a file, three lines in this module, and its name in `cli::help`.
#![expect(clippy::print_stderr, reason = "commands talk to the terminal")]
#![expect(clippy::disallowed_methods, reason = "commands read the environment")]

mod access;
mod add_node;
mod agent;
mod apply;
mod backup;
mod bundle;
mod certs;
mod config;
mod doc;
mod doctor;
mod etcd;
mod exec;
mod explain;
mod facts;
#[cfg(feature = "daemons")]
mod heal;
mod init;
mod inventory;
mod lint;
mod node;
mod patch;
mod play;
mod rebuild;
mod recover;
mod remove_node;
mod replace_node;
mod restore;
mod resume;
mod runs;
mod secrets;
#[cfg(feature = "daemons")]
mod serve;
mod status;
mod upgrade;
mod util;
mod vault;
mod version;

use crate::cli::context::CommandContext;
use crate::cli::failure::CliFailure;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    Play(play::PlayArgs),
    Exec(exec::ExecArgs),
    Lint(lint::LintArgs),
    Apply(apply::ApplyArgs),
    Status(status::ClusterStatusArgs),
    Doctor(doctor::DoctorArgs),
    Recover(recover::RecoverClusterArgs),
    Node(node::NodeArgs),
    ReplaceNode(replace_node::ReplaceNode),
    AddNode(add_node::AddNode),
    RemoveNode(remove_node::RemoveNode),
    Upgrade(upgrade::UpgradeArgs),
    Patch(patch::PatchArgs),
    Bundle(bundle::BundleArgs),
    Backup(backup::BackupArgs),
    Restore(restore::RestoreArgs),
    Rebuild(rebuild::RebuildArgs),
    Etcd(etcd::EtcdArgs),
    Certs(certs::CertsArgs),
    Secrets(secrets::SecretsArgs),
    Access(access::AccessArgs),
    Init(Box<init::InitArgs>),
    Inventory(inventory::InventoryArgs),
    Vault(vault::VaultArgs),
    Config(config::ConfigArgs),
    Facts(facts::FactsArgs),
    #[cfg(feature = "daemons")]
    Heal(Box<heal::HealArgs>),
    #[cfg(feature = "daemons")]
    Serve(Box<serve::ServeArgs>),
    Runs(Box<runs::RunsArgs>),
    Resume(resume::ResumeArgs),
    Doc(doc::DocArgs),
    Explain(explain::ExplainArgs),
    Util(util::UtilArgs),
    Version(version::VersionArgs),
    #[command(hide = true, name = "__complete")]
    Complete(util::completions::CompleteArgs),
    #[command(hide = true)]
    Agent(agent::AgentArgs),
}

impl CliCommand {
    /// Returns true if the command only reads files. The files may be untrusted, so no program
    /// that they name is run.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(self, Self::Lint(_))
    }
}

/// Runs a command and returns its exit code.
pub(crate) fn dispatch(verb: &CliCommand, context: &CommandContext) -> Result<u8, CliFailure> {
    match verb {
        CliCommand::Play(args) => play::run(args, context),
        CliCommand::Exec(args) => exec::run(args, context),
        CliCommand::Init(args) => init::run(args, context),
        CliCommand::Inventory(args) => inventory::run(args, context),
        CliCommand::ReplaceNode(args) => replace_node::run(args, context),
        CliCommand::AddNode(args) => add_node::run(args, context),
        CliCommand::Apply(args) => apply::run(args, context),
        CliCommand::Status(args) => status::run(args, context),
        CliCommand::Doctor(args) => doctor::run(args, context),
        CliCommand::Recover(args) => recover::run(args, context),
        CliCommand::Node(args) => node::run(args, context),
        CliCommand::RemoveNode(args) => remove_node::run(args, context),
        CliCommand::Upgrade(args) => upgrade::run(args, context),
        CliCommand::Patch(args) => patch::run(args, context),
        CliCommand::Bundle(args) => bundle::run(args, context),
        CliCommand::Access(args) => access::run(args, context),
        CliCommand::Backup(args) => backup::run(args, context),
        CliCommand::Restore(args) => restore::run(args, context),
        CliCommand::Rebuild(args) => rebuild::run(args, context),
        CliCommand::Etcd(args) => etcd::run(args, context),
        CliCommand::Certs(args) => certs::run(args, context),
        CliCommand::Secrets(args) => secrets::run(args, context),
        CliCommand::Facts(args) => facts::run(args, context),
        CliCommand::Resume(args) => resume::run(args, context),
        #[cfg(feature = "daemons")]
        CliCommand::Heal(args) => heal::run(args, context),
        #[cfg(feature = "daemons")]
        CliCommand::Serve(args) => serve::run(args, context),
        CliCommand::Runs(args) => runs::run(args, context),
        CliCommand::Explain(args) => explain::run(args, context),
        CliCommand::Doc(args) => doc::run(args, context),
        CliCommand::Complete(args) => util::completions::complete(args, context),
        CliCommand::Version(_) => version::run(context),
        CliCommand::Lint(args) => lint::run(args, context),
        CliCommand::Util(args) => util::run(args, context),
        CliCommand::Vault(args) => vault::run(args, context),
        CliCommand::Config(args) => config::run(args, context),
        CliCommand::Agent(args) => agent::run(args),
    }
}
