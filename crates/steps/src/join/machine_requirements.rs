//! Refuses a machine that lacks something that its settings need, and that can't be copied from
//! another node.

use super::join_context::{JoinContext, NewNode};
use super::machine_plan::MachinePlan;
use super::saved_settings::SavedSettings;
use crate::inspect_new_machine::INSTALL_MODULES;
use kopsrun_cluster::machine::layout::KUBEADM_CONFIG;
use kopsrun_facts::host::has_path;
use kopsrun_facts::node::kubeconfig;
use kopsrun_facts::template::container_runtime::list_paths;
use kopsrun_facts::template::node_files::NodeFile;
use kopsrun_facts::template::node_system::{NodeSystem, USUAL_SYSCTLS};
use kopsrun_state::{ClusterHost, PlanChecks, PlanResult};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::variables::KOPSRUN_KEEP_NODE_SETTINGS;

/// The file that the role `kubernetes_node` writes.
const SYSCTL_FILE: &str = "/etc/sysctl.d/99-kubernetes.conf";
/// Name prefixes of the kernel modules that Kubernetes needs. Other modules may be specific to the
/// template's hardware.
const NEEDED_MODULES: [&str; 5] = ["overlay", "br_netfilter", "ip_vs", "nf_conntrack", "vxlan"];

/// A file that a new machine must already have.
struct RequiredFile {
    path: String,
    /// The file, as the message of the refusal names it.
    what: String,
    hint: String,
}

impl RequiredFile {
    fn describe_absence(self, host: &str) -> OperationError {
        OperationError::new(format!("{host} lacks {}", self.what)).hint(self.hint)
    }
}

impl JoinContext {
    pub(super) fn check_requirements(
        &self,
        host: ClusterHost<'_>,
        plan: &MachinePlan,
        saved: &SavedSettings,
    ) -> PlanResult<()> {
        PlanChecks::default()
            .and(&self.check_sysctls(host.name, host.system()?))
            .and(&self.require_modules(host))
            .and(&self.require_writable_paths(host, plan))
            .and(&self.require_files(host, plan, saved))
            .finish()
    }

    /// Refuses a machine with a file that overrides a needed sysctl at boot. Such a node would work
    /// only until its first reboot.
    fn check_sysctls(&self, host: &str, own: &NodeSystem) -> Result<(), OperationError> {
        let wanted = self.peer.system.wanted_sysctls();
        for (key, _) in USUAL_SYSCTLS {
            // A kubelet sets the others itself, unless it is configured not to.
            let is_needed = key.starts_with("net.") || self.peer.system.sysctls.contains_key(key);
            if let Some((value, file)) = own.sysctls.get(key)
                && is_needed
                && value != wanted[key]
                && file.as_str() > SYSCTL_FILE
            {
                return Err(OperationError::new(format!(
                    "{host}: {file} sets {key} to {value} at each boot, but a node needs {}",
                    wanted[key]
                ))
                .hint("remove that line, then run this command again"));
            }
        }
        Ok(())
    }

    /// Requires the kernel modules that Kubernetes needs and the template has loaded.
    fn require_modules(&self, host: ClusterHost<'_>) -> PlanResult<()> {
        let needed = self.peer.system.modules.iter().filter(|(name, is_loaded)| {
            **is_loaded && NEEDED_MODULES.iter().any(|start| name.starts_with(start))
        });
        let needed = needed.map(|(name, _)| name.clone()).collect();
        let Some(name) = host.missing_modules(needed)?.first() else {
            return Ok(());
        };

        let why = format!(
            "{} lacks the kernel module {name}, which {} uses",
            host.name, self.peer.host
        );
        Err(OperationError::new(why).hint(INSTALL_MODULES).into())
    }

    /// Requires that each planned program and file exists or can be created. On Flatcar and similar
    /// systems, `/usr` is read-only.
    fn require_writable_paths(&self, host: ClusterHost<'_>, plan: &MachinePlan) -> PlanResult<()> {
        let is_in_doubt = |path: &&str| {
            !["/etc/", "/var/", "/root/"]
                .iter()
                .any(|writable| path.starts_with(writable))
        };
        // These are two facts, because a plan from a report knows the programs, but not the files.
        let programs = plan.programs.iter().map(|program| &*program.path);
        let programs =
            host.read_only_paths(programs.filter(is_in_doubt).map(str::to_owned).collect());
        let files = plan.files.iter().map(NodeFile::path);
        let files = host.read_only_paths(files.filter(is_in_doubt).map(str::to_owned).collect());
        let Some(path) = programs?.first().or(files?.first()) else {
            return Ok(());
        };

        let why = format!(
            "{} lacks {path}, and its file system is read-only",
            host.name
        );
        let hint = format!(
            "{} has it there; use a machine with the same system as that node",
            self.peer.host
        );
        Err(OperationError::new(why).hint(hint).into())
    }

    fn require_files(
        &self,
        host: ClusterHost<'_>,
        plan: &MachinePlan,
        saved: &SavedSettings,
    ) -> PlanResult<()> {
        let required = self.list_required_files(plan, saved);
        let missing =
            host.missing_paths(required.iter().map(|file| file.path.clone()).collect())?;
        let Some(file) = required
            .into_iter()
            .find(|file| missing.contains(&file.path))
        else {
            return Ok(());
        };

        Err(file.describe_absence(host.name).into())
    }

    /// Requires the files of the network add-on that a hook or the operator's playbook had to write.
    pub(super) async fn require_network_files(
        &self,
        new_node: &NewNode,
    ) -> Result<(), OperationError> {
        let remote = self.connect(new_node).await?;
        for file in self.list_network_needs(&new_node.plan) {
            if !has_path(&remote, &file.path).await? {
                return Err(file.describe_absence(&new_node.host));
            }
        }
        Ok(())
    }

    fn list_network_needs(&self, plan: &MachinePlan) -> Vec<RequiredFile> {
        let peer = &self.peer.host;
        let mut needed = self.peer.needed_paths.clone();
        needed.retain(|path, _| plan.files.iter().all(|file| file.path() != path));
        let describe = |(path, user)| RequiredFile {
            what: format!("{path}, which {user} needs for the pods' network"),
            hint: format!(
                "that of {peer} may have its own addresses or keys, so it isn't copied: write the new node's there, then run this command again"
            ),
            path,
        };
        needed.into_iter().map(describe).collect()
    }

    /// Returns the files that the network add-on needs, the kubelet's `resolvConf` below
    /// `/run`, and the programs and files in the replaced node's settings that the plan lacks.
    fn list_required_files(&self, plan: &MachinePlan, saved: &SavedSettings) -> Vec<RequiredFile> {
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
        if !self.has_hook {
            requirements = self.list_network_needs(plan);
        }
        for file in &plan.files {
            let NodeFile::File { path, content, .. } = file else {
                continue;
            };
            let text = String::from_utf8_lossy(content.expose());
            if let Some(resolver) = kubeconfig::value(&text, "resolvConf")
                && resolver.starts_with("/run/")
                && path != KUBEADM_CONFIG
            {
                requirements.push(RequiredFile {
                    path: resolver.clone(),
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
                    requirements.push(RequiredFile {
                        path: named.to_owned(),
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
