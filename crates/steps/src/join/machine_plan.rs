//! Plans what one new machine gets. A machine that can't get all of it is refused before the first
//! change.

use super::ReplacedNode;
use super::choose_template::has_packages;
use super::join_context::{JoinContext, NewNode};
use super::node_packages::PackagePlan;
use super::saved_settings::SavedSettings;
use crate::provisioner::NodeProvisioner;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, KUBE_DIR, KUBEADM_FLAGS, MANIFESTS, SUPER_ADMIN_KUBECONFIG, UNIT_DIRECTORY,
};
use kopsrun_facts::node::field_writers::without_machine_labels;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::node::rewrite_settings::HostSubstitution;
use kopsrun_facts::template::container_runtime::list_paths;
use kopsrun_facts::template::machine_identity::{WitnessFile, rewrite_file};
use kopsrun_facts::template::node_files::{NodeFile, files_to_copy, is_verbatim};
use kopsrun_facts::template::node_system::{
    KUBERNETES_PACKAGES, NodeProgram, NodeSystem, SelinuxMode, is_plain_word,
};
use kopsrun_safe_types::secret::Secret;
use kopsrun_state::{ClusterState, PlanChecks, PlanResult, collect_all};
use kopsrun_step_engine::OperationError;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

#[derive(Debug, Default)]
pub(super) struct MachinePlan {
    pub(super) files: Vec<NodeFile>,
    pub(super) directories: Vec<PrivateDirectory>,
    pub(super) programs: Vec<NodeProgram>,
    pub(super) packages: PackagePlan,
    /// The packages of the commands that the machine lacks.
    pub(super) tools: BTreeSet<String>,
    pub(super) notes: Vec<String>,
}

/// A directory of the template that other users can't enter.
#[derive(Debug, serde::Serialize)]
pub(super) struct PrivateDirectory {
    path: String,
    /// The permissions, in octal.
    mode: String,
    pub(super) owner: String,
    pub(super) group: String,
}

/// Returns true for a directory that other programs use too, and that is never made private. A
/// private `/etc` would even lock kopsrun out.
fn is_system_directory(path: &str) -> bool {
    path.matches('/').count() < 2
        || ["/usr/", "/lib/"].iter().any(|top| path.starts_with(top))
        || [
            UNIT_DIRECTORY,
            "/etc/default",
            "/etc/sysconfig",
            "/etc/systemd",
            "/var/lib",
        ]
        .contains(&path)
}

impl JoinContext {
    /// Returns the parent directories of `files` that are private on the template. All others are
    /// created with the mode 0755.
    fn list_private_directories(
        &self,
        files: &[NodeFile],
        state: &ClusterState,
    ) -> PlanResult<Vec<PrivateDirectory>> {
        let parents: BTreeSet<&str> = files
            .iter()
            .filter_map(|file| Some(file.path().rsplit_once('/')?.0))
            .filter(|path| !is_system_directory(path))
            .collect();
        if parents.is_empty() {
            return Ok(Vec::new());
        }

        // The owner of a directory of manifests or units is as powerful as root. So what a worker
        // reports must be confirmed by a second node.
        let second = match &self.witness {
            Some(witness) if !self.peer.is_on_control_plane() => witness,
            _ => &self.peer,
        };
        let paths: Vec<_> = parents.iter().copied().collect();
        let second_rows = state.host(&second.host).rights_of_paths(&paths);
        let rows = state.host(&self.peer.host).rights_of_paths(&paths)?;
        let second_rows = second_rows?;

        let directories = rows.lines().filter_map(|row| {
            let [mode, owner, group, path] = row.splitn(4, ' ').collect::<Vec<_>>()[..] else {
                return None;
            };
            // The template may only restrict access to a directory, never widen it.
            let is_private = ["700", "750", "710"].contains(&mode);
            let is_known = parents.contains(path)
                && [owner, group]
                    .iter()
                    .all(|name| is_plain_word(name) && *name != "UNKNOWN");
            // A link is created by a separate task, and its target has an entry too.
            let is_link = self.peer.system.links.contains_key(path);
            let is_confirmed = second_rows.lines().any(|second| second == row);
            (is_private && is_known && is_confirmed && !is_link).then(|| PrivateDirectory {
                path: path.to_owned(),
                mode: format!("0{mode}"),
                owner: owner.to_owned(),
                group: group.to_owned(),
            })
        });
        Ok(directories.collect())
    }

    /// Gives each new node its plan. Returns the notes for the operator.
    pub(super) fn plan_machines(
        &mut self,
        replaced: Option<&ReplacedNode>,
        state: &ClusterState,
    ) -> PlanResult<Vec<String>> {
        let saved = match replaced {
            Some(old) if !self.is_kubesprays() => {
                SavedSettings::decide(&self.cx.site, old, &self.peer, state)?
            }
            _ => SavedSettings::default(),
        };
        if self.peer.units.is_empty() && !self.is_kubesprays() {
            return Err(OperationError::new(format!("no systemd unit on {} starts containerd, CRI-O or Docker, so its runtime can't be copied", self.peer.host))
                .hint("add the node with the installer of the cluster")
                .into());
        }

        let plans = collect_all(self.new_nodes.iter().map(|new_node| {
            let ports = self.check_ports(new_node, state);
            let plan = self.plan_machine(new_node, &saved, state);
            PlanChecks::default().and(&ports).and(&plan).finish()?;
            plan
        }))?;

        let mut notes = saved.notes;
        if !self.peer.has_same_role && !self.is_kubesprays() {
            let paths = self.peer.files.keys().map(String::as_str);
            let paths: Vec<_> = paths.filter(|path| path.starts_with(KUBE_DIR)).collect();
            notes.extend((!paths.is_empty()).then(|| {
                format!(
                    "of {KUBE_DIR} on {}, a worker gets only: {}",
                    self.peer.host,
                    paths.join(", ")
                )
            }));
        }
        if !self.peer.withheld.is_empty() && !self.is_kubesprays() {
            notes.push(format!(
                "a worker doesn't get these files of the control-plane node {}, which hold a private key or a token: {}",
                self.peer.host,
                self.peer.withheld.join(", ")
            ));
        }
        for (new_node, mut plan) in self.new_nodes.iter_mut().zip(plans) {
            notes.append(&mut plan.notes);
            new_node.plan = plan;
        }

        if replaced.is_some() && self.lacks_super_admin(state)? {
            notes.push(format!(
                "{} has no {SUPER_ADMIN_KUBECONFIG}, so the new node gets none; to make one there: kubeadm init phase kubeconfig super-admin",
                self.peer.host
            ));
        }
        Ok(notes)
    }

    /// Returns true if neither the template nor the witness has `super-admin.conf`. kubeadm 1.29
    /// and later write it only on the first control-plane node. Its key can't be revoked, so
    /// kopsrun doesn't create one on its own.
    fn lacks_super_admin(&self, state: &ClusterState) -> PlanResult<bool> {
        if !self.is_control_plane
            || !self.peer.kubeadm
            || kubeconfig::minor_version(&self.version) < 29
        {
            return Ok(false);
        }
        for other in iter::once(&self.peer).chain(&self.witness) {
            if state.host(&other.host).has_path(SUPER_ADMIN_KUBECONFIG)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn plan_machine(
        &self,
        new_node: &NewNode,
        saved: &SavedSettings,
        state: &ClusterState,
    ) -> PlanResult<MachinePlan> {
        if self.is_kubesprays() {
            return Ok(MachinePlan::default());
        }

        let host = &new_node.host;
        let template = &self.peer.system;
        let own = state.host(host).system()?;
        let mut notes = Vec::new();
        let packages = self.plan_packages(new_node, &own.manager, state);
        let files = self.plan_files(new_node, saved, &mut notes, state);
        let programs = self.select_programs(host, own);
        PlanChecks::default()
            .and(&packages)
            .and(&files)
            .and(&programs)
            .finish()?;

        let mut plan = MachinePlan {
            packages: packages?,
            files: files?,
            programs: programs?,
            notes,
            ..MachinePlan::default()
        };
        let directories = self.list_private_directories(&plan.files, state);
        // The operator's playbook may install what is missing.
        if !matches!(self.provisioner, NodeProvisioner::Own(_)) {
            self.check_requirements(state.host(host), &plan, saved)?;
        }
        plan.directories = directories?;

        plan.notes.extend(self.describe_selinux(host, own));
        for (name, address) in &new_node.host_entries {
            plan.notes.push(format!(
                "{host} gets the API endpoint in /etc/hosts: {address} {name}"
            ));
        }

        let lacking = template
            .tools
            .iter()
            .filter(|(name, _)| !own.tools.contains_key(*name));
        plan.tools = lacking.map(|(_, package)| package.clone()).collect();
        if own.manager.is_empty() && !plan.tools.is_empty() {
            let names: Vec<_> = std::mem::take(&mut plan.tools).into_iter().collect();
            let names = names.join(", ");
            plan.notes.push(format!("{host} has neither apt nor dnf, so it doesn't get these packages, which pods may need: {names}"));
        }

        let packages = plan.packages.missing.iter().map(|(name, package)| {
            if package.is_of_distribution && own.release != template.release {
                format!("{name} of {}", own.release)
            } else {
                format!("{name} {}", package.version)
            }
        });
        let packages: Vec<_> = packages.chain(plan.tools.iter().cloned()).collect();
        if !packages.is_empty() {
            plan.notes
                .push(format!("{host} gets the packages {}", packages.join(", ")));
        }
        Ok(plan)
    }

    /// Returns true if SELinux is permissive on the template, and on the witness too.
    pub(super) fn has_permissive_selinux(&self) -> bool {
        let mut nodes = iter::once(&self.peer).chain(&self.witness);
        nodes.all(|node| node.system.selinux == Some(SelinuxMode::Permissive))
    }

    /// Returns a note if the host, whose system is `own`, is the only one that enforces SELinux.
    fn describe_selinux(&self, host: &str, own: &NodeSystem) -> Option<String> {
        let peer = &self.peer.host;
        if own.selinux != Some(SelinuxMode::Enforcing) || self.peer.system.selinux == own.selinux {
            return None;
        }
        Some(if self.has_permissive_selinux() {
            format!("SELinux on {host} becomes permissive, as on {peer}")
        } else {
            format!(
                "{host} enforces SELinux, and {peer} doesn't: its pods may be denied what they may do there"
            )
        })
    }

    /// Returns the template's programs that are copied to the host, whose system is `own`.
    fn select_programs(
        &self,
        host: &str,
        own: &NodeSystem,
    ) -> Result<Vec<NodeProgram>, OperationError> {
        let template = &self.peer.system;
        let mut programs: Vec<_> = template.programs.iter().cloned().collect();
        if has_packages(&self.cx.site, host)? && self.bundles.for_host(host).is_none() {
            programs.retain(|program| {
                template.owner(&program.path).is_none()
                    && !KUBERNETES_PACKAGES
                        .iter()
                        .any(|name| program.path.ends_with(name))
                    && !program.path.starts_with("/opt/cni/")
            });
        }

        if own.architecture != template.architecture
            && let Some(program) = programs.first()
        {
            return Err(OperationError::new(format!(
                "{host} is {}, so it can't run {} of {}",
                own.architecture, program.path, self.peer.host
            ))
            .hint("add the first node of this architecture with the installer of the cluster"));
        }
        Ok(programs)
    }

    /// Returns the other hosts of the inventory after which one of the `files` may be named.
    fn list_named_hosts(
        &self,
        new_node: &NewNode,
        files: &BTreeMap<String, HostFile>,
    ) -> Vec<String> {
        let paths = files
            .keys()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join("\n");
        let hosts = self.cx.site.inventory.hosts();
        let others = hosts.iter().map(ToString::to_string);
        others
            .filter(|other| *other != new_node.host && *other != self.peer.host)
            .filter(|other| paths.contains(other))
            .collect()
    }

    /// Returns the files of the template, and the saved ones of the replaced node, rewritten for
    /// the new node.
    fn plan_files(
        &self,
        new_node: &NewNode,
        saved: &SavedSettings,
        notes: &mut Vec<String>,
        state: &ClusterState,
    ) -> PlanResult<Vec<NodeFile>> {
        let host = &new_node.host;
        let names = self.adoption(new_node);
        let mut sources = self.peer.files.clone();
        sources.extend(saved.files.clone());
        // kube-vip's manifest on the first node names it. Its key can't be revoked.
        sources.remove(SUPER_ADMIN_KUBECONFIG);
        let etcd_clients = self.plan_network_files(&mut sources, state)?;
        let others = self.list_named_hosts(new_node, &sources);
        let files = files_to_copy(&sources, &names, &others, &BTreeMap::new());
        let mut files =
            files.map_err(|why| OperationError::new(format!("{}: {why}", self.peer.host)))?;

        let from_old = HostSubstitution {
            from: saved.names.clone(),
            to: new_node.identity.clone(),
        };
        let to_witness = self.witness.as_ref().map(|witness| {
            (
                witness,
                HostSubstitution {
                    from: self.peer.identity.clone(),
                    to: witness.identity.clone(),
                },
            )
        });

        for file in &mut files {
            let NodeFile::File { path, content, .. } = file else {
                continue;
            };
            if is_verbatim(path) {
                continue;
            }
            let Some(text) = sources
                .get(path)
                .and_then(|source| str::from_utf8(source.bytes.expose()).ok())
            else {
                continue;
            };

            let witness = to_witness.as_ref().and_then(|(node, names)| {
                Some(WitnessFile {
                    names,
                    text: str::from_utf8(node.files.get(path)?.bytes.expose()).ok()?,
                })
            });
            let (names, witness) = if saved.files.contains_key(path) {
                (&from_old, None)
            } else {
                (&names, witness)
            };

            let mut rewritten_file = rewrite_file(text, names, witness);
            if let Some((line, what)) = rewritten_file.leftovers.first() {
                let own = state.host(host).text_of_file(path)?;
                let source = &names.from.name;
                rewritten_file.text = own.filter(|own| rewritten_file.is_corrected_by(own, text)).map(|own| rewrite_file(own, names, witness).text).ok_or_else(|| {
                    OperationError::new(format!("{path}, line {line}, has the {what} of {source}, and kopsrun doesn't know the value for the new machine"))
                        .hint(format!("copy the file to {host} yourself, correct that line there, then run this command again"))
                })?;
                notes.push(format!("{host} keeps its own {path}"));
            }

            if !saved.files.contains_key(path) {
                rewritten_file.text = without_machine_labels(&rewritten_file.text);
            }
            *content = Secret::new(
                self.adapt_text(new_node, path, rewritten_file.text, state)?
                    .into_bytes(),
            );
        }

        add_shared_certificates(&mut files, sources);
        files.extend(etcd_clients);
        self.adapt_virtual_ip(new_node, &mut files, state)?;
        Ok(files)
    }

    fn adapt_text(
        &self,
        new_node: &NewNode,
        path: &str,
        mut text: String,
        state: &ClusterState,
    ) -> PlanResult<String> {
        // The template of a first worker is a control-plane node. Its kube-proxy uses the local API
        // server, which a worker doesn't have.
        if !self.peer.has_same_role
            && path.starts_with(KUBE_DIR)
            && let Some(own) = kubeconfig::value(&text, "server")
        {
            let cluster = self.derive_cluster(new_node, state.api_host()?)?;
            text = text.replace(&own, &cluster.server);
        }

        if path.starts_with(MANIFESTS) {
            text = text.replace(SUPER_ADMIN_KUBECONFIG, ADMIN_KUBECONFIG);
        }

        // kubeadm joins the node under this name and address, whatever flags the template has.
        if self.provisioner == NodeProvisioner::Kubeadm && path == KUBEADM_FLAGS {
            for (flag, value) in [
                ("--node-ip", &new_node.identity.address),
                ("--hostname-override", &new_node.identity.name),
            ] {
                if !text.contains(flag) {
                    text = text.replacen("=\"", &format!("=\"{flag}={value} "), 1);
                }
            }
        }
        Ok(text)
    }
}

/// Adds the files of `sources` that planned files refer to, but that are not planned yet. A
/// certificate may be named after one host and serve all: with kubespray, all API servers reach
/// etcd with that of the first node.
fn add_shared_certificates(files: &mut Vec<NodeFile>, mut sources: BTreeMap<String, HostFile>) {
    let texts = files.iter().filter_map(|file| match file {
        NodeFile::File { content, .. } => str::from_utf8(content.expose()).ok(),
        NodeFile::Sibling(_) => None,
    });
    let named: BTreeSet<_> = texts.flat_map(list_paths).collect();
    let is_planned = |path: &str| {
        files.iter().any(|file| {
            file.path() == path || matches!(file, NodeFile::Sibling(sibling) if sibling.key == path)
        })
    };
    sources.retain(|path, _| named.contains(path.as_str()) && !is_planned(path));
    files.extend(sources.into_iter().map(|(path, file)| NodeFile::File {
        path,
        rights: file.rights(),
        content: file.bytes,
    }));
}
