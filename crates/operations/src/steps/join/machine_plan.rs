//! Plans what one new machine gets. A machine that can't get all of it is refused before the first
//! change.

use super::ReplacedNode;
use super::choose_template::has_packages;
use super::join_context::{JoinContext, NewNode};
use super::node_packages::PackagePlan;
use super::saved_settings::SavedSettings;
use crate::engine::StepFailure;
use crate::engine::variables::KOPSRUN_KEEP_NODE_SETTINGS;
use crate::facts::host::has_path;
use crate::facts::node::field_writers::without_machine_labels;
use crate::facts::node::kubeconfig;
use crate::facts::node::rewrite_settings::HostSubstitution;
use crate::facts::template::container_runtime::list_paths;
use crate::facts::template::machine_identity::{WitnessFile, rewrite_file};
use crate::facts::template::node_files::{NodeFile, files_to_copy, is_verbatim};
use crate::facts::template::node_system::{
    KUBERNETES_PACKAGES, NodeProgram, NodeSystem, SystemQuery, USUAL_SYSCTLS, is_plain_word,
};
use crate::steps::inspect_new_machine::INSTALL_MODULES;
use crate::steps::provisioner::NodeProvisioner;
use futures::future::try_join_all;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::Node;
use kopsrun_cluster::machine::layout::{
    KUBE_DIR, KUBEADM_CONFIG, KUBEADM_FLAGS, SUPER_ADMIN_KUBECONFIG, UNIT_DIRECTORY,
};
use kopsrun_cluster::quote;
use kopsrun_safe_types::secret::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::iter;

/// The file that the role `kubernetes_node` writes.
const SYSCTL_FILE: &str = "/etc/sysctl.d/99-kubernetes.conf";
/// Name prefixes of the kernel modules that Kubernetes needs. Other modules may be specific to the
/// template's hardware.
const NEEDED_MODULES: [&str; 5] = ["overlay", "br_netfilter", "ip_vs", "nf_conntrack", "vxlan"];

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

/// Something that a new machine must already have.
struct MachineRequirement {
    /// A shell command that succeeds if the requirement is met.
    test: String,
    /// The missing thing, as the message of the refusal names it.
    what: String,
    hint: String,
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
    async fn read_private_directories(
        &self,
        files: &[NodeFile],
    ) -> Result<Vec<PrivateDirectory>, StepFailure> {
        let parents: BTreeSet<&str> = files
            .iter()
            .filter_map(|file| Some(file.path().rsplit_once('/')?.0))
            .filter(|path| !is_system_directory(path))
            .collect();
        let argv: Vec<&str> = ["stat", "-L", "-c", "%a %U %G %n", "--"]
            .into_iter()
            .chain(parents.iter().copied())
            .collect();
        let rows = self.peer.remote.query(&argv).await?.output;

        // The owner of a directory of manifests or units is as powerful as root. So what a worker
        // reports must be confirmed by a second node.
        let second_rows = match &self.witness {
            Some(witness) if !self.peer.is_on_control_plane() => {
                witness.remote.query(&argv).await?.output
            }
            _ => rows.clone(),
        };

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
    pub(super) async fn plan_machines(
        &mut self,
        replaced: Option<&ReplacedNode>,
        all: &[Node],
    ) -> Result<Vec<String>, StepFailure> {
        let saved = match replaced {
            Some(old) if !self.is_kubesprays() => {
                SavedSettings::read(&self.cx.site, old, &self.peer).await?
            }
            _ => SavedSettings::default(),
        };
        if self.peer.units.is_empty() && !self.is_kubesprays() {
            return Err(StepFailure::new(format!("no systemd unit on {} starts containerd, CRI-O or Docker, so its runtime can't be copied", self.peer.remote.name))
                .hint("add the node with the installer of the cluster"));
        }

        let plans: Vec<_> = self
            .new_nodes
            .iter()
            .map(|new_node| self.plan_machine(new_node, &saved, all))
            .collect();
        let plans = try_join_all(plans).await?;

        let mut notes = saved.notes;
        if !self.peer.withheld.is_empty() && !self.is_kubesprays() {
            notes.push(format!(
                "a worker doesn't get these files of the control-plane node {}, which hold a private key or a token: {}",
                self.peer.remote.name,
                self.peer.withheld.join(", ")
            ));
        }
        for (new_node, mut plan) in self.new_nodes.iter_mut().zip(plans) {
            notes.append(&mut plan.notes);
            new_node.plan = plan;
        }

        if replaced.is_some() && self.lacks_super_admin().await? {
            notes.push(format!(
                "{} has no {SUPER_ADMIN_KUBECONFIG}, so the new node gets none; to make one there: kubeadm init phase kubeconfig super-admin",
                self.peer.remote.name
            ));
        }
        Ok(notes)
    }

    /// Returns true if neither the template nor the witness has `super-admin.conf`. kubeadm 1.29
    /// and later write it only on the first control-plane node. Its key can't be revoked, so
    /// kopsrun doesn't create one on its own.
    async fn lacks_super_admin(&self) -> Result<bool, StepFailure> {
        if !self.plane || !self.peer.kubeadm || kubeconfig::minor_version(&self.version) < 29 {
            return Ok(false);
        }
        for other in iter::once(&self.peer).chain(&self.witness) {
            if has_path(&other.remote, SUPER_ADMIN_KUBECONFIG).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn plan_machine(
        &self,
        new_node: &NewNode,
        saved: &SavedSettings,
        all: &[Node],
    ) -> Result<MachinePlan, StepFailure> {
        self.check_ports(new_node, all).await?;
        if self.is_kubesprays() {
            return Ok(MachinePlan::default());
        }

        let host = &new_node.host;
        let template = &self.peer.system;
        let own = NodeSystem::read(&new_node.remote, &SystemQuery::default()).await?;
        let mut plan = MachinePlan {
            packages: self.plan_packages(new_node, &own.manager).await?,
            programs: template.programs.iter().cloned().collect(),
            ..MachinePlan::default()
        };
        plan.files = self.plan_files(new_node, saved, &mut plan.notes).await?;
        self.adapt_virtual_ip(new_node, &mut plan.files).await?;
        plan.directories = self.read_private_directories(&plan.files).await?;
        for (name, address) in &new_node.host_entries {
            plan.notes.push(format!(
                "{host} gets the API endpoint in /etc/hosts: {address} {name}"
            ));
        }

        if has_packages(&self.cx.site, host)? && self.bundles.for_host(host).is_none() {
            plan.programs.retain(|program| {
                template.owner(&program.path).is_none()
                    && !KUBERNETES_PACKAGES
                        .iter()
                        .any(|name| program.path.ends_with(name))
                    && !program.path.starts_with("/opt/cni/")
            });
        }
        if own.architecture != template.architecture
            && let Some(program) = plan.programs.first()
        {
            return Err(StepFailure::new(format!(
                "{host} is {}, so it can't run {} of {}",
                own.architecture, program.path, self.peer.remote.name
            ))
            .hint("add the first node of this architecture with the installer of the cluster"));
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

        // The operator's playbook may install what is missing.
        if !matches!(self.provisioner, NodeProvisioner::Own(_)) {
            self.check_sysctls(host, &own)?;
            self.check_requirements(new_node, &plan, saved).await?;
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

    /// Returns the files of the template, and the saved ones of the replaced node, rewritten for
    /// the new node.
    async fn plan_files(
        &self,
        new_node: &NewNode,
        saved: &SavedSettings,
        notes: &mut Vec<String>,
    ) -> Result<Vec<NodeFile>, StepFailure> {
        let host = &new_node.host;
        let names = self.adoption(new_node);
        let mut others: Vec<_> = self
            .cx
            .site
            .inventory
            .hosts()
            .iter()
            .map(ToString::to_string)
            .collect();
        others.retain(|other| other != host && *other != self.peer.remote.name);
        let mut sources = self.peer.files.clone();
        sources.extend(saved.files.clone());
        let files = files_to_copy(&sources, &names, &others, &BTreeMap::new());
        let mut files =
            files.map_err(|why| StepFailure::new(format!("{}: {why}", self.peer.remote.name)))?;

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

            let mut made = rewrite_file(text, names, witness);
            if let Some((line, what)) = made.leftovers.first() {
                let own = new_node
                    .remote
                    .read(path)
                    .await
                    .map_err(|error| StepFailure::from_host_io(host, error))?;
                let own = own.map(|own| String::from_utf8_lossy(own.expose()).into_owned());
                let source = &names.from.name;
                made.text = own.filter(|own| made.is_corrected_by(own, text)).map(|own| rewrite_file(&own, names, witness).text).ok_or_else(|| {
                    StepFailure::new(format!("{path}, line {line}, has the {what} of {source}, and kopsrun doesn't know the value for the new machine"))
                        .hint(format!("copy the file to {host} yourself, correct that line there, then run this command again"))
                })?;
                notes.push(format!("{host} keeps its own {path}"));
            }

            if !saved.files.contains_key(path) {
                made.text = without_machine_labels(&made.text);
            }
            *content = Secret::new(self.adapt_text(new_node, path, made.text)?.into_bytes());
        }

        add_shared_certificates(&mut files, sources);
        Ok(files)
    }

    fn adapt_text(
        &self,
        new_node: &NewNode,
        path: &str,
        mut text: String,
    ) -> Result<String, StepFailure> {
        // The template of a first worker is a control-plane node. Its kube-proxy uses the local API
        // server, which a worker doesn't have.
        if !self.peer.has_same_role
            && path.starts_with(KUBE_DIR)
            && let Some(own) = kubeconfig::value(&text, "server")
        {
            text = text.replace(&own, &self.cluster(new_node)?.server);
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

    /// Refuses a machine with a file that overrides a needed sysctl at boot. Such a node would work
    /// only until its first reboot.
    fn check_sysctls(&self, host: &str, own: &NodeSystem) -> Result<(), StepFailure> {
        let wanted = self.peer.system.wanted_sysctls();
        for (key, _) in USUAL_SYSCTLS {
            // A kubelet sets the others itself, unless it is configured not to.
            let is_needed = key.starts_with("net.") || self.peer.system.sysctls.contains_key(key);
            if let Some((value, file)) = own.sysctls.get(key)
                && is_needed
                && value != wanted[key]
                && file.as_str() > SYSCTL_FILE
            {
                return Err(StepFailure::new(format!(
                    "{host}: {file} sets {key} to {value} at each boot, but a node needs {}",
                    wanted[key]
                ))
                .hint("remove that line, then run this command again"));
            }
        }
        Ok(())
    }

    /// Refuses a machine that lacks something that its settings need, and that can't be copied from
    /// another node.
    async fn check_requirements(
        &self,
        new_node: &NewNode,
        plan: &MachinePlan,
        saved: &SavedSettings,
    ) -> Result<(), StepFailure> {
        let mut requirements = self.list_required_modules();
        requirements.extend(self.list_required_writable_paths(plan));
        requirements.extend(self.list_required_files(plan, saved));
        if requirements.is_empty() {
            return Ok(());
        }

        let script: Vec<_> = requirements
            .iter()
            .map(|requirement| &requirement.test)
            .enumerate()
            .map(|(index, test)| format!("{test} || {{ echo {index}; exit; }}"))
            .collect();
        let failed = new_node.remote.script(&script.join("\n")).await?;

        let unmet = failed
            .parse()
            .ok()
            .and_then(|index: usize| requirements.get(index));
        let Some(MachineRequirement { what, hint, .. }) = unmet else {
            return Ok(());
        };
        let host = &new_node.host;
        Err(StepFailure::new(format!("{host} lacks {what}")).hint(hint.clone()))
    }

    /// Requires the kernel modules that Kubernetes needs and the template has loaded.
    fn list_required_modules(&self) -> Vec<MachineRequirement> {
        let needed = self.peer.system.modules.iter().filter(|(name, is_loaded)| {
            **is_loaded && NEEDED_MODULES.iter().any(|start| name.starts_with(start))
        });
        needed
            .map(|(name, _)| MachineRequirement {
                test: format!("[ -d /sys/module/{name} ] || modprobe -n {name}"),
                what: format!(
                    "the kernel module {name}, which {} uses",
                    self.peer.remote.name
                ),
                hint: INSTALL_MODULES.to_owned(),
            })
            .collect()
    }

    /// Requires that each planned program and file exists or can be created. On Flatcar and similar
    /// systems, `/usr` is read-only.
    fn list_required_writable_paths(&self, plan: &MachinePlan) -> Vec<MachineRequirement> {
        let paths = plan
            .programs
            .iter()
            .map(|program| &*program.path)
            .chain(plan.files.iter().map(NodeFile::path));

        let mut requirements = Vec::new();
        for path in paths.filter(|path| {
            !["/etc/", "/var/", "/root/"]
                .iter()
                .any(|writable| path.starts_with(writable))
        }) {
            requirements.push(MachineRequirement {
                test: format!(
                    "f={}; d=$f; until [ -e \"$d\" ]; do d=${{d%/*}}; d=${{d:-/}}; done; [ \"$d\" = \"$f\" ] || [ -w \"$d\" ]",
                    quote(path)
                ),
                what: format!("{path}, and its file system is read-only"),
                hint: format!(
                    "{} has it there; use a machine with the same system as that node",
                    self.peer.remote.name
                ),
            });
        }
        requirements
    }

    /// Requires the files that the planned settings refer to: the kubelet's `resolvConf` below
    /// `/run`, and the programs and files in the replaced node's settings that the plan lacks.
    fn list_required_files(
        &self,
        plan: &MachinePlan,
        saved: &SavedSettings,
    ) -> Vec<MachineRequirement> {
        let template = &self.peer.system;
        let is_supplied = |named: &&str| {
            template.owner(named).is_some()
                || template
                    .programs
                    .iter()
                    .any(|program| *program.path == **named)
                || plan.files.iter().any(|file| file.path() == *named)
        };

        let mut requirements = Vec::new();
        for file in &plan.files {
            let NodeFile::File { path, content, .. } = file else {
                continue;
            };
            let text = String::from_utf8_lossy(content.expose());
            if let Some(resolver) = kubeconfig::value(&text, "resolvConf")
                && resolver.starts_with("/run/")
                && path != KUBEADM_CONFIG
            {
                requirements.push(MachineRequirement {
                    test: format!("[ -e {} ]", quote(&resolver)),
                    what: format!("{resolver}, which {path} names"),
                    hint: "install and start systemd-resolved there, as on the other nodes"
                        .to_owned(),
                });
            }

            if saved.files.contains_key(path) && !path.contains("/manifests/") {
                let lines = text.lines().filter(|line| {
                    [
                        "BinaryName",
                        "runtime_path",
                        "\"path\"",
                        "base_runtime_spec",
                        "=/",
                    ]
                    .iter()
                    .any(|key| line.contains(key) && (*key != "=/" || line.starts_with("Exec")))
                });
                for named in lines
                    .filter_map(|line| list_paths(line).next())
                    .filter(|named| !is_supplied(named))
                {
                    requirements.push(MachineRequirement {
                        test: format!("[ -e {} ]", quote(named)),
                        what: format!("{named}, which the old machine's {path} names"),
                        hint: format!(
                            "install it there; or, for a node like the others, set `{KOPSRUN_KEEP_NODE_SETTINGS}: false` in the inventory"
                        ),
                    });
                }
            }
        }
        requirements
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
