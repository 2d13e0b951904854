//! `kopsrun heal import`: converts the settings of other auto-healers to `heal.yml`.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::healing::import_settings;
use crate::language::value::Value;
use crate::language::yaml::{self, to_nice_yaml};
use clap::Args;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Convert the settings of another auto-healer to heal.yml
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun heal import kube_autohealer_config.yaml >heal.yml  # magnum-auto-healer\n  kopsrun heal import values.yaml >heal.yml  # node service checker (Helm values)\n  kopsrun heal import mobius.env >heal.yml  # Digital Mobius\n\nSettings without an equivalent are listed in comments. Secrets are not copied."
)]
pub(super) struct ImportArgs {
    /// Settings of magnum-auto-healer, the node service checker or Digital Mobius (YAML or environment file)
    file: PathBuf,
}

pub(super) fn run(args: &ImportArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let path = context.path(&args.file);
    let text = fs::read_to_string(&path).map_err(|error| {
        CliFailure::new(ExitKind::Input, format!("{}: {error}", path.display()))
    })?;
    let text = import_settings::environment(&text).map_or(text, |value| value.to_string());
    let file: Arc<Path> = Arc::from(path.as_path());
    let mut ignored_warnings = Vec::new();
    let root = yaml::parse_one(&text, &file, &mut ignored_warnings)?;

    let Some(imported) = import_settings::import(&root) else {
        let why = format!(
            "{}: not the settings of a supported auto-healer",
            path.display()
        );
        return Err(CliFailure::new(ExitKind::Input, why)
            .hint("supported: magnum-auto-healer, the node service checker and Digital Mobius"));
    };

    let mut text = format!(
        "# Imported from {} ({}).\n",
        imported.from,
        args.file.display()
    );
    for note in &imported.notes {
        let _infallible = writeln!(text, "# - {note}");
    }
    let settings = Value::from_json(&imported.settings);
    text.push_str(&to_nice_yaml(&settings)?);
    context.print(&text)?;
    Ok(0)
}
