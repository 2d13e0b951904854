//! Reads the operator's own kubeconfig, and chooses one of its contexts.
//!
//! The file is used as kubectl uses it, so it is searched for only where kubectl searches, and
//! never in the current directory.

use super::{InitArgs, ask};
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::file_failure;
use crate::output::table::TextTable;
use crate::step_engine::hint::{suggest_command, suggest_options};
use kube::config::{Kubeconfig, NamedContext};
use std::path::PathBuf;

/// A kubeconfig whose current context is the one to read.
pub(super) struct ChosenContext {
    pub config: Kubeconfig,
    /// A description for messages, such as `context admin@prod (https://10.0.0.11:6443)`.
    pub label: String,
}

/// Chooses the context to read. Returns `None` if there is no kubeconfig, or if the user wants none
/// of its clusters.
///
/// `is_wanted` is true if the command line asks for a running cluster. Otherwise even a single
/// context is only offered.
pub(super) fn choose_context(
    args: &InitArgs,
    is_wanted: bool,
    context: &CommandContext,
) -> Result<Option<ChosenContext>, CliFailure> {
    let mut config = Kubeconfig::default();
    for file in find_files(args, context) {
        // A parser's message may quote the file, which holds keys.
        let next = Kubeconfig::read_from(&file).and_then(|next| config.merge(next));
        config = next.map_err(|_| {
            file_failure(&file, "it can't be read as a kubeconfig").hint(suggest_command(
                "read the cluster over SSH instead",
                "kopsrun init --host ADDRESS",
            ))
        })?;
    }

    let chosen = match (&args.context, config.contexts.as_slice()) {
        (Some(name), all) => {
            let found = all.iter().find(|entry| entry.name == *name);
            let missing = format!("the kubeconfig has no context {name}");
            Some(found.ok_or_else(|| refusal(missing, &config))?)
        }
        (None, []) => None,
        (None, [only]) if is_wanted => Some(only),
        (None, _) if context.interactive => prompt_for_context(&config)?,
        // Don't default to the current context: it is only the one that was used last.
        (None, all) => {
            let unclear = format!("the kubeconfig has {} contexts", all.len());
            return Err(refusal(unclear, &config));
        }
    };
    let Some(chosen) = chosen.cloned() else {
        return Ok(None);
    };

    let label = format!("context {} ({})", chosen.name, server(&config, &chosen));
    config.current_context = Some(chosen.name);
    Ok(Some(ChosenContext { config, label }))
}

fn find_files(args: &InitArgs, context: &CommandContext) -> Vec<PathBuf> {
    if let Some(typed) = &args.operation.kubeconfig {
        return vec![context.path(typed)];
    }
    let mut files = match context.variable("KUBECONFIG") {
        Some(list) => std::env::split_paths(list).collect(),
        None => vec![context.home.join(".kube/config")],
    };
    files.retain(|file| file.is_file());
    files
}

fn server<'a>(config: &'a Kubeconfig, entry: &NamedContext) -> &'a str {
    let name = entry.context.as_ref().map(|context| &context.cluster);
    let mut clusters = config.clusters.iter();
    let cluster = clusters.find(|cluster| Some(&cluster.name) == name);
    cluster
        .and_then(|cluster| cluster.cluster.as_ref()?.server.as_deref())
        .unwrap_or("no server")
}

fn refusal(message: String, config: &Kubeconfig) -> CliFailure {
    let choices = config.contexts.iter().map(|entry| {
        suggest_options(format!("for {}", server(config, entry)), "--context").value(&entry.name)
    });
    choices.fold(CliFailure::new(ExitKind::Usage, message), CliFailure::hint)
}

/// Asks which context to read. Returns `None` if the user wants none. There is no default answer:
/// Enter alone must not choose a cluster.
fn prompt_for_context(config: &Kubeconfig) -> Result<Option<&NamedContext>, CliFailure> {
    let mut table = TextTable::new(["", "CONTEXT", "SERVER"]);
    for (index, entry) in config.contexts.iter().enumerate() {
        let name = if config.current_context.as_ref() == Some(&entry.name) {
            format!("{} (current)", entry.name)
        } else {
            entry.name.clone()
        };
        table.row([
            (index + 1).to_string(),
            name,
            server(config, entry).to_owned(),
        ]);
    }
    ask::show(&format!("Clusters in your kubeconfig:\n{}", table.text()));

    loop {
        let answer = ask::answer("Cluster to read (number or name, 0 for none): ")?;
        if answer == "0" {
            return Ok(None);
        }
        let mut numbered = config.contexts.iter().zip(1..);
        let is_meant = |entry: &NamedContext, number: usize| {
            answer == entry.name || answer == number.to_string()
        };
        if let Some((entry, _)) = numbered.find(|(entry, number)| is_meant(entry, *number)) {
            return Ok(Some(entry));
        }
    }
}
