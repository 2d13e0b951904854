//! Reads a healthy node as a template: its services, their programs, and the files that their
//! configuration names. A new node copies it, so kopsrun need not know how the cluster was
//! installed.

use super::container_runtime::{
    ContainerRuntime, belongs_to_machine, list_paths, list_shims, list_words, uses_dockershim,
};
use super::network_files::read_network_files;
use super::node_system::{NodeSystem, ProgramCheck, SystemQuery};
use super::settings_summary::{SettingsSummary, record_kubeconfig};
use super::withheld_files::{remove_credentials, remove_unused};
use crate::api_route::endpoint_change::EndpointChange;
use crate::host::has_path;
use crate::machine::{describe_obstacles, list_named_files, list_node_obstacles};
use crate::node::rewrite_settings::{NodeNames, read_node_names};
use constcat::concat;
use kopsrun_backup::PATHS;
use kopsrun_backup::find_certificates::HostFile;
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{Node, kubelet_version};
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, KUBE_DIR, KUBEADM_CONFIG, KUBEADM_FLAGS, KUBEADM_INSTANCE_CONFIG,
    KUBEADM_KUBELET_CONFIG, KUBESPRAY_ETCD_DIR, MANIFESTS, UNIT_DIRECTORY,
};
use kopsrun_cluster::machine::layout::{ETCDCTL_SCRIPT, KEEPALIVED_CONFIG, ROOT_KUBECONFIG};
use kopsrun_cluster::machine::{ComponentKind, ComponentState, LayoutObstacle, MachineModel};
use kopsrun_safe_types::secret::Secret;
use kopsrun_step_engine::cluster_site::ClusterSite;
use kopsrun_step_engine::{OperationError, groups, host_files};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The services of every node, in the order in which they start.
const NODE: &[&str] = &["kubelet", "kube-proxy"];
/// The services of the control plane, in the order in which they start.
pub const CONTROL_PLANE_SERVICES: &[&str] = &[
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
];
/// Configuration paths that no other file names. kubeadm needs its own files for an upgrade, even
/// if the kubelet doesn't read them.
const MORE: [&str; 5] = [
    MANIFESTS,
    KUBEADM_FLAGS,
    KUBEADM_KUBELET_CONFIG,
    "/etc/crictl.yaml",
    KUBEADM_INSTANCE_CONFIG,
];
/// kubespray's `auto_renew_certificates`: a timer, its service and a script.
const RENEWAL: &str = "k8s-certs-renew";
/// Prefixes of the paths that belong to the cluster. Any other path that a configuration file names
/// belongs to the machine.
const OWN: &[&str] = &[
    concat!(KUBE_DIR, "/"),
    concat!(KUBESPRAY_ETCD_DIR, "/"),
    "/etc/nginx",
    "/etc/haproxy",
    "/var/lib/kubelet/config",
    "/var/lib/kubelet/kubeadm-flags",
];

/// A healthy node, read once.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TemplateNode {
    pub host: String,
    pub identity: NodeNames,
    pub services: Vec<String>,
    /// The systemd units that start before the kubelet: those of the container runtime in the order
    /// in which they start, then timers and haproxy.
    pub units: Vec<String>,
    pub system: NodeSystem,
    /// The kubelet's version.
    pub version: String,
    /// True if the node was read as the template for a control-plane node.
    pub is_control_plane: bool,
    /// True if the node has the role that it was read for. False for the template of the first
    /// worker node, which is a control-plane node.
    pub has_same_role: bool,
    /// The paths of the files that a node of another role doesn't get, because they hold credentials.
    pub withheld: Vec<String>,
    /// The files that a new node gets. They hold keys, so a recording has only their `summary`.
    #[serde(skip)]
    pub files: BTreeMap<String, HostFile>,
    pub summary: SettingsSummary,
    /// The content of the kubelet's kubeconfig. A recording has only its server, and the digest of
    /// its CA.
    #[serde(serialize_with = "record_kubeconfig")]
    pub kubeconfig: String,
    /// The container runtime, or `None` if it is unknown.
    pub runtime: Option<ContainerRuntime>,
    /// True if the kubelet talks to Docker without CRI.
    #[serde(default)]
    pub has_dockershim: bool,
    /// True if kubeadm has set up the node.
    pub kubeadm: bool,
    /// True if the node's etcd member is a static pod.
    pub etcd_pod: bool,
    /// True if the kubelet runs with swap enabled.
    pub swaps: bool,
    pub kubeconfig_path: String,
    /// The path of the settings of its pods' network.
    #[serde(skip)]
    pub pod_network: Option<String>,
    /// The other files in the add-on's directory that hold no credentials. A new node gets those
    /// that a second node has with the same content.
    #[serde(skip)]
    pub unknown_network_files: BTreeMap<String, HostFile>,
    /// The paths that the pods' network needs and that can't be copied, each with what uses it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needed_paths: BTreeMap<String, String>,
}

/// The reason why the setup of a node can't be described as a [`TemplateNode`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TemplateObstacle {
    UnusualLayout(Vec<LayoutObstacle>),
    StoppedKubelet,
}

impl TemplateObstacle {
    pub fn to_failure(&self, host: &str) -> OperationError {
        match self {
            Self::UnusualLayout(obstacles) => describe_obstacles(host, obstacles),
            Self::StoppedKubelet => {
                OperationError::new(format!("the kubelet is not running on {host}"))
            }
        }
    }
}

impl TemplateNode {
    /// Returns whether its host is a control-plane node, whatever role it was read for.
    pub fn is_on_control_plane(&self) -> bool {
        self.is_control_plane == self.has_same_role
    }

    /// Applies `change` to the kubelet's kubeconfig, because a new kubelet can't use the API server
    /// that its node replaces. If the old address goes away `for_good`, all kubeconfigs are
    /// changed.
    pub fn follow(&mut self, change: &EndpointChange, for_good: bool) {
        self.kubeconfig = change.apply(&self.kubeconfig);
        if for_good
            && let Some(server) = &mut self.summary.admin_server
            && change.old.contains(server)
        {
            server.clone_from(&change.new);
        }

        for (_, file) in self
            .files
            .iter_mut()
            .filter(|(path, _)| for_good && path.ends_with(".conf"))
        {
            if let Ok(text) = str::from_utf8(file.bytes.expose()) {
                file.bytes = Secret::new(change.apply(text).into_bytes());
            }
        }
    }

    /// Reads `host` as the template for a control-plane node or for a worker node.
    pub async fn read(
        site: &ClusterSite,
        host: &str,
        node: &Node,
        is_control_plane: bool,
        check: ProgramCheck,
    ) -> Result<Result<Self, TemplateObstacle>, OperationError> {
        let remote = site.host(host).await?;
        let services: Vec<&str> = if is_control_plane {
            CONTROL_PLANE_SERVICES.iter().chain(NODE).copied().collect()
        } else {
            NODE.to_vec()
        };
        let machine = MachineModel::read_with_runtime(&remote)
            .await
            .map_err(|error| OperationError::from_host_io(&remote.name, error))?;
        let obstacles = list_node_obstacles(&machine, is_control_plane);
        if !obstacles.is_empty() {
            return Ok(Err(TemplateObstacle::UnusualLayout(obstacles)));
        }

        let running = list_running(&machine, &services);
        let is_running = |name: &str| running.iter().any(|one| one.kind.program() == name);
        if !is_running("kubelet") {
            return Ok(Err(TemplateObstacle::StoppedKubelet));
        }

        let runtime = ContainerRuntime::of_node(node);
        let of_runtime = runtime
            .map_or(&[][..], ContainerRuntime::components)
            .iter()
            .filter_map(|kind| machine.component(*kind));
        let of_runtime: Vec<_> = of_runtime
            .filter(|component| component.is_active && component.supervisor.unit().is_some())
            .collect();

        let mut query = build_query(
            running.iter().chain(&of_runtime).copied(),
            is_control_plane,
            check,
        );
        if let Some(runtime) = runtime {
            add_runtime(&remote, runtime, &of_runtime, &mut query).await?;
        }
        let mut balancer = None;
        if is_control_plane {
            balancer = add_endpoint_services(&remote, &mut query).await?;
        }
        let system = NodeSystem::read(&remote, &query).await?;

        let kubeconfig_path = machine.kubelet_kubeconfig();
        let (mut files, network) = tokio::try_join!(
            read_template_files(&remote, &machine, &system, is_control_plane),
            read_network_files(&remote)
        )?;
        // Each node has its own kubelet kubeconfig, so it is not copied with the other files.
        let kubeconfig = files.remove(&kubeconfig_path).ok_or_else(|| {
            OperationError::new(format!("{}: {kubeconfig_path} can't be read", remote.name))
        })?;
        let has_same_role =
            groups::control_plane_hosts(site).contains(&remote.name) == is_control_plane;
        let withheld = if has_same_role {
            Vec::new()
        } else {
            remove_unused(&mut files, &system.settings, kubeconfig.bytes.expose());
            remove_credentials(&mut files)
        };

        let is_etcd = |path: &String| path.ends_with("/manifests/etcd.yaml");
        let etcd_pod = files.keys().any(is_etcd);
        files.retain(|path, _| !belongs_to_machine(path) && !is_etcd(path) && !is_leftover(path));
        files.extend(network.files);
        let units = of_runtime
            .iter()
            .filter_map(|one| one.supervisor.unit())
            .map(str::to_owned);

        let mut template = Self {
            etcd_pod,
            kubeadm: running.iter().any(|one| one.file(KUBEADM_FLAGS).is_some()),
            kubeconfig: String::from_utf8_lossy(kubeconfig.bytes.expose()).into_owned(),
            services: services
                .iter()
                .map(|&name| name.to_owned())
                .filter(|name| is_running(name))
                .collect(),
            units: units
                .chain(find_renewal_timer(&files))
                .chain(balancer)
                .collect(),
            version: kubelet_version(node).use_with_cross_check().to_owned(),
            is_control_plane,
            has_same_role,
            withheld,
            system,
            runtime,
            has_dockershim: uses_dockershim(node, |flag| has_kubelet_flag(&machine, flag)),
            swaps: machine.kernel().has_swap,
            kubeconfig_path,
            pod_network: network.pod_network,
            unknown_network_files: network.unknown,
            needed_paths: BTreeMap::new(),
            files,
            identity: read_node_names(node),
            host: remote.name,
            summary: SettingsSummary::default(),
        };
        template.summary = SettingsSummary::new(&template);
        Ok(Ok(template))
    }
}

/// Returns those of the `services` that run as systemd units under their usual names.
fn list_running<'a>(machine: &'a MachineModel, services: &[&str]) -> Vec<&'a ComponentState> {
    let is_service = |component: &&ComponentState| {
        let unit = component
            .supervisor
            .unit()
            .and_then(|unit| unit.strip_suffix(".service"));
        unit == Some(component.kind.program())
            && services.contains(&component.kind.program())
            && component.process.is_some()
    };
    machine.components.iter().filter(is_service).collect()
}

/// Returns the unit of kubespray's timer for the renewal of certificates, if the node has it.
fn find_renewal_timer(files: &BTreeMap<String, HostFile>) -> Option<String> {
    let timer = format!("{RENEWAL}.timer");
    let has_timer = files.keys().any(|path| path.ends_with(&timer));
    has_timer.then_some(timer)
}

/// Reads the node's configuration files, and the files of the cluster that they name.
async fn read_template_files(
    remote: &RemoteHost,
    machine: &MachineModel,
    system: &NodeSystem,
    is_control_plane: bool,
) -> Result<BTreeMap<String, HostFile>, OperationError> {
    let mut paths = system.settings.clone();
    // The first worker node copies the kubelet of a control-plane node, but gets neither its static
    // pods nor the files that they name.
    let first_worker = !is_control_plane
        && machine.components.iter().any(|component| {
            component.is_pod()
                && (component.kind == ComponentKind::Etcd
                    || ComponentKind::CONTROL_PLANE.contains(&component.kind))
        });
    let is_for_worker = |path: &String| !path.contains("/manifests");
    if first_worker {
        paths.retain(is_for_worker);
    }
    if is_control_plane {
        paths.extend(PATHS.iter().map(|&path| path.to_owned()));
        paths.extend(machine.components.iter().flat_map(list_named_files));
        paths.extend([ADMIN_KUBECONFIG, KUBEADM_CONFIG, ETCDCTL_SCRIPT].map(str::to_owned));
    }
    let mut files = fetch(remote, &paths).await?;

    // These files name others: a manifest names directories, the kubelet's configuration a CA.
    let named: BTreeSet<String> = files
        .values()
        .flat_map(|file| cluster_paths(&String::from_utf8_lossy(file.bytes.expose())))
        .filter(|path| !files.contains_key(path))
        .collect();
    files.extend(fetch(remote, &named).await?);
    if first_worker {
        // The kubelet's configuration names the whole directory of static pods.
        files.retain(|path, _| is_for_worker(path));
    }

    // Root's kubeconfig may hold keys of other clusters, so the new node gets a copy of the
    // administrator's kubeconfig in its place.
    if is_control_plane
        && let Some(admin) = files.get(ADMIN_KUBECONFIG).cloned()
        && has_path(remote, ROOT_KUBECONFIG).await?
    {
        let root = || "root".to_owned();
        let copy = HostFile {
            mode: 0o600,
            owner: root(),
            group: root(),
            ..admin
        };
        files.insert(ROOT_KUBECONFIG.to_owned(), copy);
    }
    Ok(files)
}

/// Returns true if `path` is the static pod manifest of etcd or of a control-plane component.
pub fn belongs_to_control_plane(path: &str) -> bool {
    let name = path.rsplit_once("/manifests/").map(|(_, name)| name);
    let name = name.and_then(|name| name.split('.').next());
    name.is_some_and(|name| name == "etcd" || CONTROL_PLANE_SERVICES.contains(&name))
}

async fn fetch(
    remote: &RemoteHost,
    paths: &BTreeSet<String>,
) -> Result<BTreeMap<String, HostFile>, OperationError> {
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    host_files::files(remote, &paths).await
}

/// Returns the paths in `text` that belong to the cluster.
fn cluster_paths(text: &str) -> BTreeSet<String> {
    let ends = |c: char| !(c.is_ascii_alphanumeric() || "/._-@".contains(c));
    text.split(ends)
        .filter(|word| OWN.iter().any(|own| word.starts_with(own)))
        .map(|word| word.trim_end_matches(['/', '.']).to_owned())
        .filter(|word| word != KUBE_DIR)
        .collect()
}

/// Returns true for Ansible's backup of a file that it has changed. A backup among the static pod
/// manifests doesn't count, because the kubelet reads it.
fn is_leftover(path: &str) -> bool {
    path.ends_with('~') && !path.starts_with(MANIFESTS)
}

/// Builds the query for the programs and files of these services, and for those of every node.
fn build_query<'a>(
    services: impl Iterator<Item = &'a ComponentState>,
    is_control_plane: bool,
    check: ProgramCheck,
) -> SystemQuery {
    let mut query = SystemQuery {
        files: MORE.map(str::to_owned).into(),
        programs: ["/opt/cni/bin".to_owned()].into(),
        commands: ["kubeadm", "kubectl", "crictl"].map(str::to_owned).into(),
        check,
        ..SystemQuery::default()
    };
    if is_control_plane {
        query
            .files
            .extend(["service", "timer"].map(|kind| format!("{UNIT_DIRECTORY}/{RENEWAL}.{kind}")));
        query.commands.insert(format!("{RENEWAL}.sh"));
    }

    for service in services {
        query.programs.extend(service.program_on_host());
        for (path, text) in &service.files {
            query.files.insert(path.clone());
            let units = list_words(text).filter(|word| {
                [".socket", ".slice"].iter().any(|end| word.ends_with(end)) && !word.contains('/')
            });
            query
                .files
                .extend(units.map(|unit| format!("{UNIT_DIRECTORY}/{unit}")));
            // Skip commands of the system, such as mkdir and modprobe: every machine has its own.
            let hooks = text
                .lines()
                .filter(|line| line.starts_with("Exec"))
                .filter_map(|line| list_paths(line).next());
            query.named.extend(
                hooks
                    .filter(|path| {
                        !["/bin/", "/sbin/"]
                            .iter()
                            .any(|own| path.trim_start_matches("/usr").starts_with(own))
                    })
                    .map(str::to_owned),
            );
        }

        // Only flags with a path are used: other values may be secret.
        for (flag, value) in service
            .current_config()
            .flags
            .iter()
            .filter(|(_, value)| value.starts_with('/'))
        {
            let list = if flag.ends_with("bin-dir") {
                &mut query.programs
            } else {
                &mut query.named
            };
            list.extend(list_paths(value).map(str::to_owned));
        }
    }

    query.files.retain(|path| !belongs_to_machine(path));
    query
}

/// Adds the programs and settings of haproxy and keepalived, as in kubeadm's guide. Returns haproxy's unit, which may start before the kubelet.
/// keepalived must not: it would take the virtual IP to a node without an API server.
async fn add_endpoint_services(
    remote: &RemoteHost,
    query: &mut SystemQuery,
) -> Result<Option<String>, OperationError> {
    let haproxy = remote.query(&["systemctl", "is-active", "haproxy"]).await?;
    // keepalived counts also while it is only enabled: a new node is compared with the others before it starts there.
    let mut keepalived = host_files::files(remote, &[KEEPALIVED_CONFIG]).await?;
    if !keepalived.is_empty()
        && !remote
            .query(&["systemctl", "is-enabled", "keepalived"])
            .await?
            .is_success
        && !remote
            .query(&["systemctl", "is-active", "keepalived"])
            .await?
            .is_success
    {
        keepalived.clear();
    }

    let services = [
        ("haproxy", haproxy.is_success),
        ("keepalived", !keepalived.is_empty()),
    ];

    for (name, _) in services.into_iter().filter(|(_, is_used)| *is_used) {
        query.commands.insert(name.to_owned());
        query.files.extend([
            format!("/etc/{name}"),
            format!("/etc/default/{name}"),
            format!("/etc/sysconfig/{name}"),
            format!("{UNIT_DIRECTORY}/{name}.service"),
            format!("{UNIT_DIRECTORY}/{name}.service.d"),
        ]);
    }

    // keepalived runs scripts for its checks and notifications.
    for file in keepalived.values() {
        let text = String::from_utf8_lossy(file.bytes.expose());
        let scripts = list_paths(&text).filter(|path| !path.starts_with("/etc/keepalived/"));
        query.named.extend(scripts.map(str::to_owned));
    }
    Ok(haproxy.is_success.then(|| "haproxy.service".to_owned()))
}

fn has_kubelet_flag(machine: &MachineModel, name: &str) -> bool {
    let kubelet = machine.component(ComponentKind::Kubelet);
    kubelet.is_some_and(|kubelet| kubelet.config.flag(name).is_some())
}

/// Adds the runtime's programs, its configuration files, and the paths that those files name.
async fn add_runtime(
    remote: &RemoteHost,
    runtime: ContainerRuntime,
    services: &[&ComponentState],
    query: &mut SystemQuery,
) -> Result<(), OperationError> {
    let mut paths: BTreeSet<_> = runtime
        .settings()
        .iter()
        .map(|&path| path.to_owned())
        .collect();
    for service in services {
        let config = service.current_config();
        paths.extend(
            ["config", "config-file", "config-dir"]
                .iter()
                .filter_map(|flag| config.flag(flag))
                .flat_map(list_paths)
                .map(str::to_owned),
        );
    }

    query
        .commands
        .extend(runtime.commands().iter().map(|&name| name.to_owned()));
    query.files.extend(paths.clone());

    // The second pass is for containerd's `imports`, and for configuration files that are links.
    for _ in 0..2 {
        let to_read: Vec<_> = paths.iter().map(String::as_str).collect();
        let (files, links) = host_files::files_and_links(remote, &to_read).await?;
        query.files.extend(links.keys().cloned());
        paths = links.into_values().collect();
        for text in files
            .values()
            .filter_map(|file| str::from_utf8(file.bytes.expose()).ok())
            .filter(|text| !text.contains("-----BEGIN"))
        {
            query.named.extend(list_paths(text).map(str::to_owned));
            query.commands.extend(list_shims(text));
            paths.extend(
                text.lines()
                    .filter(|line| line.starts_with("imports"))
                    .flat_map(list_paths)
                    .map(str::to_owned),
            );
        }
        if paths.is_empty() {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_name_other_settings() {
        let manifest = "    - --client-ca-file=/etc/kubernetes/ssl/ca.crt\n  - hostPath:\n      path: /etc/nginx\n    image: a/etc/x\n  path: /etc/ssl/certs\n";
        let found: Vec<String> = cluster_paths(manifest).into_iter().collect();
        assert_eq!(found, ["/etc/kubernetes/ssl/ca.crt", "/etc/nginx"]);
    }

    #[test]
    fn control_plane_pods_differ_from_pods_of_every_node() {
        let is_of_control_plane =
            |name: &str| belongs_to_control_plane(&format!("/etc/kubernetes/manifests/{name}"));
        assert!(is_of_control_plane("kube-apiserver.yaml") && is_of_control_plane("etcd.yaml"));
        assert!(
            !is_of_control_plane("nginx-proxy.yml")
                && !belongs_to_control_plane("/etc/kubernetes/ssl/ca.crt")
        );
    }
}
