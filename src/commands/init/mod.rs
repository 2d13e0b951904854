//! `kopsrun init`: creates the first inventory for an existing cluster.

mod ask;
mod kubeconfig;
mod live_cluster;
mod logins;
mod route;
mod summary;

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::language::inventory::Inventory;
use crate::language::inventory::import::{self, ImportedInventory};
use crate::language::yaml::{self, YamlNode};
use clap::{Args, ValueEnum};
use host::files::FileAttributes;
use logins::HostLogins;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Who made the cluster.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum InstallerKind {
    /// Read the running cluster through your kubeconfig, or through --host
    Kubeadm,
    /// Use a kubespray checkout or inventory unchanged
    Kubespray,
    /// Read the cluster.yml of Rancher RKE 1
    Rke,
    /// Read a k0sctl configuration file
    K0sctl,
}

/// Create an inventory for an existing cluster
///
/// The hosts come from another tool's files, from the running cluster, or from your answers. Unknown host keys are shown in one table, with one question.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun init  # detects files in this directory, or asks\n  kopsrun init --installer kubeadm -u root  # reads the cluster of your kubeconfig\n  kopsrun init --installer kubeadm --host 10.0.0.11 -u root  # the same without a kubeconfig\n  kopsrun init --installer rke cluster.yml\n  kopsrun init --installer kubespray ~/kubespray  # shows which inventory to use\n\nThen: kopsrun doctor"
)]
pub(crate) struct InitArgs {
    /// Tool that installed the cluster
    ///
    /// By default it is detected from the files in this directory. If that fails, you are asked for a cluster of your kubeconfig, or for the hosts.
    #[arg(long, value_name = "TOOL")]
    installer: Option<InstallerKind>,
    /// Configuration file or directory of that tool
    #[arg(value_name = "PATH", required_if_eq_any([("installer", "rke"), ("installer", "k0sctl"), ("installer", "kubespray")]))]
    path: Option<PathBuf>,
    /// SSH address of a control-plane node, instead of a kubeconfig
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Kubeconfig context of the cluster to read
    ///
    /// The kubeconfig is --kubeconfig, $KUBECONFIG or ~/.kube/config. If it has several contexts, you are asked.
    #[arg(long, value_name = "NAME", conflicts_with = "host")]
    context: Option<String>,
    /// Inventory file to write (must not exist yet)
    #[arg(long, value_name = "FILE", default_value = "inventory.yml")]
    output_file: PathBuf,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &InitArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let to = context.path(&args.output_file);
    let must_be_free = || {
        if !to.exists() {
            Ok(())
        } else {
            let what = format!("{} already exists and was not changed", to.display());
            Err(CliFailure::new(ExitKind::Refused, what)
                .hint("choose another file: --output-file FILE"))
        }
    };

    let path = args.path.as_deref().map(|path| context.path(path));
    let (tool, path) = match args.installer {
        Some(from) => (Some(from), path),
        None if args.host.is_some() || args.context.is_some() => {
            (Some(InstallerKind::Kubeadm), None)
        }
        None => ask::find_installer_files(path.as_deref().unwrap_or(&context.directory)).unzip(),
    };
    if !matches!(tool, Some(InstallerKind::Kubespray)) {
        must_be_free()?;
    }

    let path = path.as_deref().unwrap_or(Path::new(""));
    let mut logins = HostLogins::default();
    let (draft, from) = match tool {
        Some(InstallerKind::Kubespray) => return kubespray(path, context),
        None | Some(InstallerKind::Kubeadm) => {
            read_cluster(args, tool.is_some(), &mut logins, context)?
        }
        Some(InstallerKind::Rke) => (
            read(path, import::rke, "nodes")?,
            path.display().to_string(),
        ),
        Some(InstallerKind::K0sctl) => (
            read(path, import::k0sctl, "spec.hosts")?,
            path.display().to_string(),
        ),
    };

    // Check again: the file may have been created while the cluster was read.
    must_be_free()?;
    let inventory = write_inventory(&draft, &from, &to)?;

    // A login needs no privilege escalation, and its password may have been asked for already.
    let mut operation = args.operation.clone();
    operation.escalation.ask_become_pass = false;
    let site = operation.site_of(Arc::new(inventory), "init".to_owned(), context)?;
    // Skip the logins if a script converts a file: it may have no access to the hosts.
    if context.interactive || matches!(tool, Some(InstallerKind::Kubeadm)) {
        until_interrupt(context, async {
            logins.try_new_hosts(&site).await;
            Ok(())
        })?;
    }

    let file = args.output_file.display().to_string();
    context.print(&summary::text(&site, &file, &from, &draft.notes, &logins))?;
    if args.host.is_some() && !logins.has_any_login() {
        let message = format!("{file} was written, but the login works on none of its hosts");
        return Err(CliFailure::new(ExitKind::Failed, message).hint(
            "if the controller has no route to these addresses, set ansible_ssh_common_args: '-J BASTION' in the file",
        ));
    }
    Ok(0)
}

/// Gets the hosts from a running cluster or from the user, and describes that source. `is_wanted`
/// is true if the command line asks for a running cluster.
fn read_cluster(
    args: &InitArgs,
    is_wanted: bool,
    logins: &mut HostLogins,
    context: &CommandContext,
) -> Result<(ImportedInventory, String), CliFailure> {
    if let Some(host) = &args.host {
        let draft = live_cluster::read_through_host(args, host, context)?;
        return Ok((draft, format!("the cluster of {host}")));
    }

    let chosen = if is_wanted || context.interactive {
        kubeconfig::choose_context(args, is_wanted, context)?
    } else {
        None
    };
    match chosen {
        Some(chosen) => {
            let from = chosen.label.clone();
            let draft = live_cluster::read_through_kubeconfig(args, chosen, logins, context)?;
            Ok((draft, from))
        }
        None if is_wanted => Err(CliFailure::new(
            ExitKind::Usage,
            "no cluster was found or chosen in $KUBECONFIG or ~/.kube/config",
        )
        .hint("specify a kubeconfig: --kubeconfig FILE")
        .hint("or a control-plane node: --host ADDRESS -u USER")),
        None => Ok((ask::prompt_for_hosts(context)?, "your answers".to_owned())),
    }
}

/// Runs `future`, and stops it at once on Ctrl-C. That is safe because `init` changes no host.
fn until_interrupt<T>(
    context: &CommandContext,
    future: impl Future<Output = Result<T, CliFailure>>,
) -> Result<T, CliFailure> {
    block_on(context, async {
        let result = context.cancel.run_until_cancelled(Box::pin(future)).await;
        result.unwrap_or_else(|| Err(CliFailure::new(ExitKind::Interrupted, "interrupted")))
    })
}

/// Writes the file and reads it back.
fn write_inventory(
    draft: &ImportedInventory,
    from: &str,
    to: &Path,
) -> Result<Inventory, CliFailure> {
    if draft.machines.is_empty() {
        let why = format!("{from}: no machine with an SSH address was found; nothing was written");
        return Err(CliFailure::new(ExitKind::Input, why));
    }
    let mut names = std::collections::BTreeSet::new();
    if let Some(twice) = draft
        .machines
        .iter()
        .find(|machine| !names.insert(&machine.name))
    {
        return Err(CliFailure::new(
            ExitKind::Input,
            format!(
                "{from}: two machines are called {}; nothing was written",
                twice.name
            ),
        )
        .hint("give each machine a unique hostname"));
    }

    host::files::write(to, draft.text(from).as_bytes(), FileAttributes::default())
        .map_err(|error| file_failure(to, &error.to_string()))?;
    let is_complete = |read: &Inventory| {
        read.hosts().len() == names.len() && names.iter().all(|name| read.has_host(name))
    };
    if let Some(read) = Inventory::load(&[to.to_owned()]).ok().filter(is_complete) {
        return Ok(read);
    }

    fs::remove_file(to).map_err(|error| file_failure(to, &error.to_string()))?;
    let why = format!("{from}: the resulting inventory is not valid; nothing was written");
    Err(CliFailure::new(ExitKind::Input, why).hint(
        "host names may contain only letters, digits, dots and dashes, and the file name must end in .yml",
    ))
}

/// Converts another tool's file with `tool`. `key` is named in the error if that finds no hosts.
fn read(
    path: &Path,
    tool: fn(&YamlNode) -> Option<ImportedInventory>,
    key: &str,
) -> Result<ImportedInventory, CliFailure> {
    let text = fs::read_to_string(path).map_err(|error| file_failure(path, &error.to_string()))?;
    let mut ignored_warnings = Vec::new();
    let root = yaml::parse_one(&text, &Arc::from(path), &mut ignored_warnings)?;
    tool(&root).ok_or_else(|| file_failure(path, &format!("there is no `{key}` in it")))
}

/// Lists the kubespray inventories at `path`. They work unchanged, so nothing is written.
fn kubespray(path: &Path, context: &CommandContext) -> Result<u8, CliFailure> {
    const NAMES: [&str; 5] = [
        "hosts.yaml",
        "hosts.yml",
        "inventory.ini",
        "hosts.ini",
        "inventory.yml",
    ];
    let beside = |dir: &Path| {
        let mut files = NAMES.iter().map(|name| dir.join(name));
        files.find(|file| file.is_file())
    };

    let named = path.is_file().then(|| path.to_owned());
    let mut found: Vec<PathBuf> = named.or_else(|| beside(path)).into_iter().collect();
    let below = fs::read_dir(path.join("inventory")).into_iter().flatten();
    found.extend(below.filter_map(|entry| beside(&entry.ok()?.path())));
    found.retain(|file| !file.parent().is_some_and(|dir| dir.ends_with("sample")));
    found.sort();
    if found.is_empty() {
        return Err(file_failure(path, "no kubespray inventory was found").hint(
            "specify the kubespray checkout, or the directory with its hosts.yaml or inventory.ini",
        ));
    }

    for file in &found {
        let hosts = Inventory::load(std::slice::from_ref(file))?.hosts().len();
        let file = file.display();
        context.print(&format!(
            "{file}: {hosts} hosts, usable without changes\nCheck the cluster: kopsrun doctor -i {file}\n"
        ))?;
    }
    Ok(0)
}
