//! `kopsrun heal manifests`: generates the manifests that run the healing daemon in a cluster.

use super::daemon::read;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::healing::manifests::{
    DeploymentOptions, POD_SECURITY, chart, check_namespace, manifests, needs_own_namespace,
};
use crate::language::value::Value;
use crate::language::yaml::to_nice_yaml;
use clap::Args;
use host::files::put;
use std::fs;
use std::path::PathBuf;

/// Generate manifests or a Helm chart for the healing daemon
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun heal manifests --config heal.yml --image registry.example.org/kopsrun:1 | kubectl apply -f -\n  kopsrun heal manifests --config heal.yml --image registry.example.org/kopsrun:1 --agent     one agent on each node\n  kopsrun heal manifests --config heal.yml --image registry.example.org/kopsrun:1 --chart ./kopsrun-heal\n\nThe RBAC rules grant only the permissions that the settings need."
)]
pub(super) struct ManifestsArgs {
    /// Settings file with the rules, checks and remediation steps
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Container image with kopsrun
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Run one agent on each node (DaemonSet), like the node service checker. Scripts are mounted at /nsc from the ConfigMap kopsrun-heal-scripts
    #[arg(long)]
    agent: bool,
    /// Write a Helm chart to this directory
    #[arg(long, value_name = "DIR")]
    chart: Option<PathBuf>,
}

pub(super) fn run(args: &ManifestsArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let settings = read(&args.config, context)?;
    let text = fs::read_to_string(context.path(&args.config))
        .map_err(|error| CliFailure::new(ExitKind::Input, error.to_string()))?;
    let wanted = DeploymentOptions {
        image: args.image.clone(),
        agent: args.agent,
        settings: text,
    };
    check_namespace(&settings, &wanted).map_err(|why| {
        CliFailure::new(ExitKind::Input, format!("{}: {why}", args.config.display()))
    })?;

    let yaml = |objects: &[serde_json::Value]| -> Result<String, CliFailure> {
        let mut text = Vec::new();
        for object in objects {
            text.push(to_nice_yaml(&Value::from_json(object))?);
        }
        Ok(text.join("---\n"))
    };
    let Some(dir) = &args.chart else {
        context.print(&yaml(&manifests(&settings, &wanted))?)?;
        return Ok(0);
    };

    let dir = context.path(dir);
    for (name, objects) in chart(&settings, &wanted, env!("CARGO_PKG_VERSION")) {
        let path = dir.join(name);
        let text = yaml(&objects)?;
        // Users edit the values, so keep a copy if they differ. Keep no copy of an earlier kopsrun
        // template: Helm would render it together with the new one.
        let mark = if path.ends_with("values.yaml") {
            &text
        } else {
            "kopsrun-heal"
        };
        crate::cli::output_file::keep_other_content(&path, mark.as_bytes(), context)?;
        let written = path
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| put(&path, text.as_bytes(), 0o600));
        written.map_err(|error| {
            CliFailure::new(ExitKind::Input, format!("{}: {error}", path.display()))
        })?;
    }

    if needs_own_namespace(&settings, &wanted) {
        let (key, value) = POD_SECURITY;
        context.print(&format!(
            "first make its namespace: kubectl create namespace {0} && kubectl label namespace {0} {key}={value}\n",
            settings.namespace
        ))?;
    }
    context.print(&format!(
        "wrote the chart to {0}; install it: helm install kopsrun-heal {0} -n {1}\n",
        dir.display(),
        settings.namespace
    ))?;
    Ok(0)
}
