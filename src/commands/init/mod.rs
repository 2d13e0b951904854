//! `kopsrun init`: the first inventory, from a cluster that is there already.

mod ask;

use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::{OperationArgs, file_failure};
use crate::language::inventory::Inventory;
use crate::language::inventory::import::{self, ImportedInventory};
use crate::language::value::{TextOrigin, Value};
use crate::language::yaml::{self, YamlNode};
use crate::operations::{checks::discover, node::PLANES};
use clap::{Args, ValueEnum};
use host::files::FileAttributes;
use indexmap::IndexMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Who made the cluster.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum InstallerKind {
    /// Read the running cluster through the control-plane node in --host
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
/// The hosts come from another tool's files, from the running cluster, or from your answers.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun init  # detects files in this directory, or asks\n  kopsrun init --from kubeadm --host 10.0.0.11 -u root  # reads its nodes and etcd members\n  kopsrun init --from rke cluster.yml\n  kopsrun init --from kubespray ~/kubespray  # shows which inventory to use\n\nThen: kopsrun doctor"
)]
pub(crate) struct InitArgs {
    /// Tool that installed the cluster
    ///
    /// By default it is detected from the files in this directory. If that fails, you are asked for the hosts.
    #[arg(long)]
    from: Option<InstallerKind>,
    /// Configuration file or directory of that tool
    #[arg(value_name = "PATH", required_if_eq_any([("from", "rke"), ("from", "k0sctl"), ("from", "kubespray")]))]
    path: Option<PathBuf>,
    /// SSH address of a control-plane node
    #[arg(long, value_name = "ADDRESS", required_if_eq("from", "kubeadm"))]
    host: Option<String>,
    /// Inventory file to write (must not exist yet)
    #[arg(long, value_name = "FILE", default_value = "inventory.yml")]
    to: PathBuf,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &InitArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let to = context.path(&args.to);
    let must_be_free = || match to.exists() {
        false => Ok(()),
        true => {
            let what = format!("{} already exists and was not changed", to.display());
            Err(CliFailure::new(ExitKind::Refused, what).hint("choose another file: --to FILE"))
        }
    };
    let path = args.path.as_deref().map(|path| context.path(path));
    let (tool, path) = match args.from {
        Some(from) => (Some(from), path),
        None => ask::find_installer_files(path.as_deref().unwrap_or(&context.directory)).unzip(),
    };
    if !matches!(tool, Some(InstallerKind::Kubespray)) {
        must_be_free()?;
    }
    let path = path.as_deref().unwrap_or(Path::new(""));
    let (draft, from) = match tool {
        None => (ask::prompt_for_hosts(context)?, "your answers".to_owned()),
        Some(InstallerKind::Kubespray) => return kubespray(path, context),
        Some(InstallerKind::Kubeadm) => {
            let host = args.host.as_deref().unwrap_or_default();
            (live(args, host, context)?, format!("the cluster of {host}"))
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
    // To read a cluster takes its time.
    must_be_free()?;
    host::files::write(&to, draft.text(&from).as_bytes(), FileAttributes::default())
        .map_err(|error| file_failure(&to, &error.to_string()))?;
    let read_back = Inventory::load(std::slice::from_ref(&to));
    if !read_back.is_ok_and(|read| {
        read.hosts().len() == names.len() && names.iter().all(|name| read.has_host(name))
    }) {
        fs::remove_file(&to).map_err(|error| file_failure(&to, &error.to_string()))?;
        let why = format!("{from}: the resulting inventory is not valid; nothing was written");
        return Err(CliFailure::new(ExitKind::Input, why).hint(
            "host names may contain only letters, digits, dots and dashes, and the file name must end in .yml",
        ));
    }
    let file = args.to.display();
    context.print(&format!(
        "{file}: {} hosts\nCheck the cluster: kopsrun doctor -i {file}\n",
        draft.machines.len()
    ))?;
    Ok(0)
}

/// What another tool's file says.
fn read(
    path: &Path,
    tool: fn(&YamlNode) -> Option<ImportedInventory>,
    key: &str,
) -> Result<ImportedInventory, CliFailure> {
    let text = fs::read_to_string(path).map_err(|error| file_failure(path, &error.to_string()))?;
    let root = yaml::parse_one(&text, &Arc::from(path), &mut Vec::new())?;
    tool(&root).ok_or_else(|| file_failure(path, &format!("there is no `{key}` in it")))
}

/// What the cluster itself says.
fn live(
    args: &InitArgs,
    host: &str,
    context: &CommandContext,
) -> Result<ImportedInventory, CliFailure> {
    let mut inventory = Inventory::default();
    let text = |text: &str| Value::from_operator(text, TextOrigin::CommandLine);
    let vars = IndexMap::from([("ansible_host".to_owned(), text(host))]);
    inventory.add_host(host, vars)?;
    for group in [PLANES[0], crate::operations::etcd::GROUP] {
        inventory.add_to_group(group, host)?;
    }
    let site = args
        .operation
        .site_of(Arc::new(inventory), host.to_owned(), context)?;
    let found = block_on(context, async { Ok(discover::discover(&site).await) })?;
    let mut draft = found.map_err(|why| {
        let failure = CliFailure::new(ExitKind::Failed, why.message);
        why.hints.into_iter().fold(failure, CliFailure::hint)
    })?;
    // The others are entered in the same way.
    let way = &args.operation.connection;
    let key = way.private_key.as_deref().map(|key| context.path(key));
    for machine in &mut draft.machines {
        *machine = std::mem::take(machine)
            .with_variable("ansible_user", way.user.clone())
            .with_variable(
                "ansible_ssh_private_key_file",
                key.as_ref().map(|key| key.display().to_string()),
            )
            .with_variable("ansible_ssh_common_args", way.ssh_common_args.clone());
    }
    Ok(draft)
}

/// Its inventories work as they are: says which there are.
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
