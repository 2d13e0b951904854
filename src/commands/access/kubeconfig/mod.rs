//! `kopsrun access kubeconfig`: exports the admin kubeconfig for other programs.

mod merge;

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::cli::{output_file, slow_hosts};
use crate::commands::vault::files;
use crate::facts::name::guess_name;
use crate::secret::Secret;
use crate::step_engine::hint::suggest_command;
use crate::tools::tunnel;
use clap::Args;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const KUBECONFIG: &str = "\
Examples:
  kopsrun access kubeconfig -i inventory.yml --output-file ~/.kube/config
  kopsrun access kubeconfig -i inventory.yml --server https://api.example.com:6443 --output-file admin.conf

The kubeconfig grants administrator access. Protect it like a password.
It is written to a file or a pipe, but never to a terminal. In an existing
kubeconfig, the other clusters and the current context stay.";

/// Export the admin kubeconfig for use on the controller
///
/// The file comes from a control-plane node. Its server address is replaced with one that the controller can reach.
#[derive(Debug, Args)]
#[command(after_help = KUBECONFIG)]
pub(crate) struct KubeconfigArgs {
    /// API server URL [default: the first control-plane node that answers]
    #[arg(long, value_name = "URL")]
    server: Option<String>,
    /// Add it to this file, readable only by you [default: standard output]
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &KubeconfigArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let file = args
        .output_file
        .as_deref()
        .filter(|file| *file != Path::new("-"));
    if context.terminal && file.is_none() {
        let why =
            "the kubeconfig contains an administrator's key, so it is not shown on a terminal";
        return Err(
            CliFailure::new(ExitKind::Refused, why).hint(suggest_command(
                "write it to a file",
                "kopsrun access kubeconfig --output-file admin.conf",
            )),
        );
    }

    let site = args.operation.site(context)?;
    block_on(context, async {
        let server = match &args.server {
            Some(server) => server.clone(),
            None => slow_hosts::with_notice(&site, context, tunnel::server(&site)).await??,
        };
        let text =
            slow_hosts::with_notice(&site, context, tunnel::kubeconfig(&site, &server)).await??;

        let file = file.map(|file| context.path(file));
        let (text, name) = add_to_file(&text, &guess_name(&site), file.as_deref())?;
        match file {
            Some(file) => {
                // Keep a copy: rewriting loses comments, and changes to an earlier export.
                output_file::keep_other_content(&file, text.expose().as_bytes(), context)?;
                write(&file, &text, context)?;
                let file = file.display();
                context.print(&format!(
                    "wrote {file} for {server}, as the context '{name}'\nto use it: kubectl --kubeconfig {file} --context {name} get nodes\n"
                ))?;
            }
            None => context.print(text.expose())?,
        }
        Ok(0)
    })
}

/// Returns the content of `file`, if any, merged with the exported cluster, and the name of that
/// cluster's context. Writes nothing.
fn add_to_file(
    exported: &Secret<String>,
    name: &str,
    file: Option<&Path>,
) -> Result<(Secret<String>, String), CliFailure> {
    let path = file.unwrap_or(Path::new("-"));
    let refuse = |why: &str| {
        file_failure(path, &format!("{why}; nothing was written"))
            .hint("name another file with --output-file")
    };
    // Don't use the Ansible YAML parser: it reads `12:30` as a number and `1e3` as text, and
    // kubectl does the opposite.
    let parse = |text: &Secret<String>| {
        // The error would quote the line, which may hold a key.
        serde_saphyr::from_str::<serde_json::Value>(text.expose())
            .map_err(|_| refuse("it is not valid YAML"))
    };

    let existing = match file.filter(|file| file.is_file()) {
        Some(file) => std::fs::read_to_string(file).map_err(|error| refuse(&error.to_string()))?,
        None => String::new(),
    };
    let mut config = parse(&Secret::new(existing))?;
    let name = merge::merge(&mut config, &parse(exported)?, name).map_err(|why| refuse(&why))?;

    // Scripts expect a key on one line.
    let style = serde_saphyr::ser_options! { prefer_block_scalars: false };
    let text =
        serde_saphyr::to_string_with_options(&config, style).map_err(CliFailure::internal)?;
    Ok((Secret::new(text), name))
}

/// Writes a kubeconfig that only its owner can read, even if others could read the old file.
pub(super) fn write(
    file: &Path,
    text: &Secret<String>,
    context: &CommandContext,
) -> Result<(), CliFailure> {
    let failed = |error: std::io::Error| file_failure(file, &error.to_string());
    if let Some(dir) = file.parent() {
        std::fs::create_dir_all(dir).map_err(failed)?;
    }
    if file.exists() {
        std::fs::set_permissions(file, Permissions::from_mode(0o600)).map_err(failed)?;
    }
    files::write(file, text.expose().as_bytes(), context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_for_kubectl() {
        let key = "QUJD".repeat(500);
        let ours = Secret::new(format!(
            "clusters: [cluster: {{}}]\nusers: [user: {{client-key-data: {key}}}]"
        ));
        let (alone, _) = add_to_file(&ours, "prod", None).expect("exported");
        assert!(
            alone
                .expose()
                .contains(&format!("client-key-data: {key}\n"))
        );

        let file = tempfile::NamedTempFile::new().expect("a file");
        for word in [
            "1234e56", "y", "off", "0o17", "012", "0x1f", "1_000", "null",
        ] {
            let theirs = format!(
                "kind: Config\nusers:\n- name: '{word}'\n  user:\n    password: 12:30:45\n"
            );
            std::fs::write(file.path(), theirs).expect("written");
            let (text, _) = add_to_file(&ours, "prod", Some(file.path())).expect("merged");
            let text = text.expose().replace('"', "'");
            assert!(
                text.contains(&format!("name: '{word}'")) && text.contains("12:30:45"),
                "{text}"
            );
        }
    }
}
