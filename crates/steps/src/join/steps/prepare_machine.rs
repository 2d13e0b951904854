//! The step that puts programs and settings on all new machines at once. It doesn't affect the
//! cluster.

use super::prove_machine::PROVEN;
use crate::credentials;
use crate::join::join_context::{JoinContext, NewNode};
use crate::provisioner::NodeProvisioner;
use futures::FutureExt;
use futures::future::join_all;
use kopsrun_backup::progress::ProgressMeter;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::copy_binary::SHA256;
use kopsrun_facts::host::read_checksums;
use kopsrun_facts::missing_files::missing_files;
use kopsrun_facts::package_manager;
use kopsrun_facts::template::container_runtime::ContainerRuntime;
use kopsrun_facts::template::network_files::NETWORK_MANAGER;
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::template::node_system::NodeProgram;
use kopsrun_journal::EventSink;
use kopsrun_step_engine::step::StepDefinition;
use kopsrun_step_engine::{OperationError, RunContext, SharedStep, StepCheck};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The shell function `receive PATH BYTES SHA256`, which reads the next program from the stream.
/// A program is put in place only if it has the checksum that other nodes have confirmed.
const RECEIVE: &str = r#"umask 022
receive() {
  new=${1%/*}/.kopsrun-new
  mkdir -p "${1%/*}" && rm -f "$new" || exit
  sum=$(dd bs=64K iflag=count_bytes,fullblock count="$2" status=none | tee "$new" | sha256 /dev/stdin)
  [ "$(stat -c %s "$new")" = "$2" ] || { rm -f "$new"; echo "$1 is incomplete" >&2; exit 1; }
  [ "$sum" = "$3" ] || { rm -f "$new"; echo "$1 doesn't match the checksum that the template reported earlier" >&2; exit 1; }
  chmod 755 "$new" && mv -fT "$new" "$1" || exit
  ! command -v restorecon || restorecon "$1"
  sync "$1" "${1%/*}" &
}"#;

pub(super) fn step(node_join: &Arc<JoinContext>, hosts: &[String]) -> SharedStep {
    let peer = &node_join.peer.host;
    let sentence = match &node_join.provisioner {
        NodeProvisioner::Own(path) => format!("run the tag 'prepare' of {path}"),
        NodeProvisioner::Kubespray(_) => "nothing to do: kubespray prepares the machine".to_owned(),
        _ => format!(
            "install the container runtime, binaries and settings as on {peer}; try the kubelet without the cluster"
        ),
    };
    StepDefinition::new(
        "prepare-machine",
        JoinContext::check_prepared,
        JoinContext::prepare,
    )
    .title(format!("Prepare {} for Kubernetes", hosts.join(", ")))
    .sentence(sentence)
    .bind_context(node_join)
}

impl JoinContext {
    async fn check_prepared(&self) -> Result<StepCheck, OperationError> {
        if self.is_kubesprays() {
            return Ok(StepCheck::Done("left to kubespray".to_owned()));
        }

        for new_node in &self.new_nodes {
            if new_node.is_prepared.load(Ordering::Relaxed) || self.is_node(new_node).await? {
                continue;
            }
            let remote = &self.connect(new_node).await?;
            let plan = &new_node.plan;
            let is_proven =
                self.node_of(new_node).await?.is_some() || self.is_proven(new_node).await?;
            if !is_proven
                || !missing_files(&plan.files, remote, &self.adoption(new_node))
                    .await?
                    .is_empty()
                || !find_missing_programs(remote, plan.programs.iter().collect())
                    .await?
                    .is_empty()
            {
                return Ok(StepCheck::Needed);
            }
        }

        let peer = &self.peer.host;
        Ok(StepCheck::Done(format!(
            "binaries and settings match {peer}"
        )))
    }

    /// Prepares all machines at once.
    async fn prepare(&self) -> Result<(), OperationError> {
        let preparations = self
            .new_nodes
            .iter()
            .map(|new_node| self.prepare_one(new_node));
        // A failure on one machine must not kill the package manager on another.
        join_all(preparations).await.into_iter().collect()
    }

    async fn prepare_one(&self, new_node: &NewNode) -> Result<(), OperationError> {
        if self.is_node(new_node).await? {
            return Ok(());
        }

        let plan = &new_node.plan;
        // A package, a bundle or the operator's playbook may install a program. Such a program is
        // copied late, and only if it still differs.
        let is_own = matches!(self.provisioner, NodeProvisioner::Own(_));
        let (late, early): (Vec<_>, Vec<_>) = plan
            .programs
            .iter()
            .partition(|program| is_own || self.peer.system.owner(&program.path).is_some());

        let system = self.prepare_system(new_node).boxed().shared();
        let tools = async {
            system.clone().await?;
            self.install_tools(new_node).await;
            Ok::<_, OperationError>(())
        }
        .boxed()
        .shared();
        let runtime = async {
            self.copy_programs(new_node, early).await?;
            system.clone().await?;
            self.copy_programs(new_node, late).await?;
            self.place_files(new_node, &plan.files).await?;
            if plan
                .files
                .iter()
                .any(|file| file.path().starts_with(NETWORK_MANAGER))
            {
                let reload =
                    "! systemctl is-active -q NetworkManager || systemctl reload NetworkManager";
                self.connect(new_node).await?.script(reload).await?;
            }
            // CRI-O and Docker call other programs when they start.
            if self.peer.runtime != Some(ContainerRuntime::Containerd) {
                tools.clone().await?;
            }
            self.start_runtime(new_node).await?;
            self.provide_images(new_node).await
        };

        // Let both finish: a package manager that is killed leaves a broken system.
        let (runtime, tools) = tokio::join!(runtime.boxed(), tools.clone());
        runtime.and(tools)?;
        self.try_kubelet(new_node).await?;
        new_node.is_prepared.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(super) async fn place_files(
        &self,
        new_node: &NewNode,
        files: &[NodeFile],
    ) -> Result<(), OperationError> {
        credentials::place(
            &self.cx,
            files,
            &self.connect(new_node).await?,
            &self.connect_template().await?,
            &self.adoption(new_node),
        )
        .await
    }

    /// Sets up packages, kernel settings and modules, users, directories and links.
    async fn prepare_system(&self, new_node: &NewNode) -> Result<(), OperationError> {
        let system = &self.peer.system;
        let packages = &new_node.plan.packages;
        let node_files = &new_node.plan.files;
        let remote = &self.connect(new_node).await?;

        // Keep the file on a registered node, where it means that the join is unfinished.
        if self.node_of(new_node).await?.is_none() {
            remote.remove(PROVEN).await?;
        }
        package_manager::wait_until_free(remote, self.cx.wait()).await?;
        self.install_from_bundle(new_node).await?;
        self.place_files(new_node, &packages.sources).await?;

        let owners = |index: usize| {
            let rights = node_files.iter().flat_map(|node_file| match node_file {
                NodeFile::File { rights, .. } => vec![rights],
                NodeFile::Sibling(s) => vec![&s.rights, &s.key_rights],
            });
            let of_directories = new_node.plan.directories.iter().map(|directory| {
                if index == 1 {
                    &directory.owner
                } else {
                    &directory.group
                }
            });
            let owners: BTreeSet<&String> = rights
                .map(|rights| &rights[index])
                .chain(of_directories)
                .collect();
            let named = |owner: &&&String| **owner != "root" && owner.parse::<u32>().is_err();
            json!(owners.iter().filter(named).collect::<Vec<_>>())
        };

        let links: Vec<_> = system
            .links
            .iter()
            .map(|(path, to)| json!({ "path": path, "to": to }))
            .collect();
        let versions = |is_exact: bool| {
            let chosen: Vec<_> = packages
                .missing
                .iter()
                .filter(|(_, package)| package.is_of_distribution != is_exact)
                .map(|(name, package)| format!("{name}={}", package.version))
                .collect();
            json!(chosen)
        };
        let modules: Vec<_> = system.modules.keys().collect();
        // openssl generates keys before the other tools are installed, so it comes first.
        let openssl: Vec<_> = new_node.plan.tools.get("openssl").into_iter().collect();

        let vars = [
            ("node_packages", versions(true)),
            ("node_system_packages", versions(false)),
            ("node_held_packages", json!(packages.held)),
            ("node_tools", json!(openssl)),
            ("node_sysctls", json!(system.wanted_sysctls())),
            ("node_modules", json!(modules)),
            ("node_links", json!(links)),
            ("node_directories", json!(new_node.plan.directories)),
            ("node_host_entries", json!(new_node.host_entries)),
            (
                "node_has_bundle",
                json!(self.bundles.for_host(&new_node.host).is_some()),
            ),
            (
                "node_has_permissive_selinux",
                json!(self.has_permissive_selinux()),
            ),
            ("node_users", owners(1)),
            ("node_groups", owners(2)),
        ];
        self.run_part(new_node, "prepare", vars).await
    }

    /// Installs the missing tools, and only warns of a failure. Most nodes work without some of
    /// them, so a machine without a package mirror may still join.
    async fn install_tools(&self, new_node: &NewNode) {
        let host = &new_node.host;
        let tools = &new_node.plan.tools;
        if !tools.is_empty()
            && let Err(why) = self
                .run_part(new_node, "tools", [("node_tools", json!(tools))])
                .await
        {
            let names = tools
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", ");
            self.cx.warn(
                Some(host),
                format!(
                    "pods may need these packages, and not all could be installed: {names}: {}",
                    why.message
                ),
            );
        }
    }

    /// Copies the missing programs from the template in one stream. The controller stores nothing.
    async fn copy_programs(
        &self,
        new_node: &NewNode,
        wanted: Vec<&NodeProgram>,
    ) -> Result<(), OperationError> {
        let remote = &self.connect(new_node).await?;
        let missing = find_missing_programs(remote, wanted).await?;
        if missing.is_empty() {
            return Ok(());
        }

        let source = self.connect_template().await?;
        send_programs(&self.cx, &source, remote, &missing).await
    }
}

/// Copies programs from `source` to `remote` in one stream. `remote` accepts each only with its
/// checksum, so `source` need not be trusted.
pub async fn send_programs(
    cx: &RunContext,
    source: &RemoteHost,
    remote: &RemoteHost,
    missing: &[&NodeProgram],
) -> Result<(), OperationError> {
    let paths: Vec<_> = missing.iter().map(|program| quote(&program.path)).collect();
    let paths = paths.join(" ");
    let calls = missing
        .iter()
        .map(|program| {
            format!(
                "receive {} {} {}",
                quote(&program.path),
                program.size,
                quote(&program.sha256)
            )
        })
        .collect::<Vec<_>>()
        .join("\n");

    let total = missing.iter().map(|program| program.size).sum();
    let meter = ProgressMeter::new(
        cx,
        &format!("programs from {} to {}: ", source.name, remote.name),
    );
    let receive = format!("{SHA256}\n{RECEIVE}\n{calls}\nwait");
    Ok(source
        .pipe_to(&paths, &format!("cat {paths}"), remote, &receive, |count| {
            meter.add(count, total);
        })
        .await?)
}

/// Returns the programs that the machine lacks, or has with another checksum.
async fn find_missing_programs<'a>(
    remote: &RemoteHost,
    mut wanted: Vec<&'a NodeProgram>,
) -> Result<Vec<&'a NodeProgram>, OperationError> {
    if wanted.is_empty() {
        return Ok(wanted);
    }
    let paths: Vec<_> = wanted.iter().map(|program| &*program.path).collect();
    let checksums = read_checksums(remote, &paths).await?;
    wanted.retain(|program| checksums.get(&*program.path) != Some(&program.sha256));
    Ok(wanted)
}
