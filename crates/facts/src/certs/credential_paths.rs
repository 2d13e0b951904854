//! Decides which files of a host hold CAs, certificates, keys and kubeconfigs. `certs list`,
//! `certs renew` and `certs rotate` all use this search, so they see the same files.
//!
//! The paths are text from that host, and are used only there.

use super::etcd_files::EtcdFiles;
use super::kubelet_files;
use crate::etcd::etcd_service::read_instances;
use crate::machine::{find_node_kubeconfig, locate_on_host};
use kopsrun_backup::find_certificates::key_names;
use kopsrun_backup::{PATHS, paths_of_flag};
use kopsrun_cluster::machine::layout::{
    ADMIN_KUBECONFIG, CONTROLLER_MANAGER_KUBECONFIG, KUBE_DIR, KUBELET_KUBECONFIG,
    NETWORK_DIRECTORIES, SCHEDULER_KUBECONFIG, SUPER_ADMIN_KUBECONFIG,
};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::cluster_site::ClusterSite;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// A script that prints `used NAME PATH` for each argument and for each file that it refers to, and
/// defines the functions `list` and `resolve`. The last path of each printed line has its links
/// resolved. `sed` gets no directory, because it would stop there.
const FIND: &str = r#"named() {
  for name; do shift; [ -d "$name" ] || set -- "$@" "$name"; done
  sed -nE 's/^[^#]*\b(certificate-authority|client-certificate|client-key|clientCAFile|tlsCertFile|tlsPrivateKeyFile|kubeconfig)"?: *["'\'']?(\/[^]"'\'',} ]+).*/\2/p' /dev/null "$@" 2>/dev/null
}
set -f
more=$(named "$@")
for file in "$@" $more $(named $more); do [ ! -f "$file" ] || printf 'used\t%s\t%s\n' "$file" "$(readlink -f -- "$file")"; done
for file in "$@" $more; do [ ! -d "$file" ] || printf 'own directory\t%s\n' "$(readlink -f -- "$file")"; done
set +f
resolve() { for name; do [ ! -d "$name" ] || printf 'directory\t%s\t%s\n' "$name" "$(readlink -f -- "$name")"; done; }
list() { kind=$1; shift; realpath -qez -- "$@" | xargs -0r sh -c 'find "$@" -type f -size -1024k ! -name ".*" -printf "$0\t%p\n" -o -type d -printf "$0 directory\t%p\n"' "$kind"; }"#;

/// The directories with the CAs that were added to the system's trust store, on Debian and on Red
/// Hat.
const TRUST_DIRECTORIES: [&str; 2] = ["/usr/local/share/ca-certificates", RED_HAT_TRUST];
const RED_HAT_TRUST: &str = "/etc/pki/ca-trust/source/anchors";
const ROOT_KUBE_DIR: &str = "/root/.kube";

const KUBEADM_KUBECONFIGS: [&str; 5] = [
    ADMIN_KUBECONFIG,
    SUPER_ADMIN_KUBECONFIG,
    CONTROLLER_MANAGER_KUBECONFIG,
    SCHEDULER_KUBECONFIG,
    KUBELET_KUBECONFIG,
];

/// A shell expression for the kubeconfigs of users. A user's link is not followed.
const USER_KUBECONFIGS: &str = "$(find /home/*/.kube/config -maxdepth 0 -type f 2>/dev/null)";

/// The suffix of a file that holds only the first CA of another file, for the controller manager's
/// signer.
pub const SIGNER_SUFFIX: &str = ".signer";

/// The result of the search. A path is "real" if all its links are resolved.
pub(super) struct CredentialPaths {
    pub(super) machine: Arc<MachineModel>,
    pub(super) etcd: EtcdFiles,
    /// The real paths of the files in the places where Kubernetes and etcd keep credentials.
    pub(super) usual: BTreeSet<String>,
    /// Maps each path that a component's settings name to its real path.
    pub(super) used: BTreeMap<String, String>,
    /// The real paths of the files of network add-ons and of users, and of copies elsewhere.
    pub(super) foreign: BTreeSet<String>,
    /// The real paths of the directories in the usual places, and of those that settings name.
    own_directories: BTreeSet<String>,
    /// The name and the real path of each searched directory.
    directories: Vec<(String, String)>,
}

impl CredentialPaths {
    pub(super) async fn find(
        site: &ClusterSite,
        remote: &RemoteHost,
    ) -> Result<Self, OperationError> {
        let instances = read_instances(remote).await?;
        let etcd = EtcdFiles::find_outside_usual(site, remote, &instances).await?;
        let script = write_script(&instances.machine, &etcd);
        let listing = remote.script(&script).await?;

        let paths = |kind| select_lines(&listing, kind).map(str::to_owned).collect();
        Ok(Self {
            machine: instances.machine,
            etcd,
            usual: paths("own\t"),
            used: select_pairs(&listing, "used\t").collect(),
            foreign: paths("foreign\t"),
            own_directories: paths("own directory\t"),
            directories: select_pairs(&listing, "directory\t").collect(),
        })
    }

    /// Returns the real paths of the files that belong to Kubernetes or etcd.
    pub(super) fn list_own(&self) -> BTreeSet<&str> {
        let all = self.usual.iter().chain(self.used.values());
        all.map(String::as_str).collect()
    }

    /// Returns the directories that are in place of a certificate, a key or a kubeconfig. A container
    /// runtime creates such a directory if it has to mount a file that is missing.
    pub(super) fn list_misplaced_directories(&self) -> Vec<String> {
        let names = self.own_directories.iter().map(|real| self.name_file(real));
        names.filter(|name| has_credential_name(name)).collect()
    }

    /// Returns the paths by which the components' settings name the file at the path `real`.
    pub(super) fn list_names(&self, real: &str) -> Vec<String> {
        let names = self.used.iter().filter(|(_, path)| *path == real);
        names.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the path by which operators know the file at the path `real`. They differ if a
    /// searched directory, such as that of the kubelet, is behind a link.
    pub(super) fn name_file(&self, real: &str) -> String {
        name_in_directories(&self.directories, real)
    }
}

/// Returns true for a file of the system's trust store, which holds certificates of other machines.
pub fn is_in_trust_store(path: &str) -> bool {
    let mut directories = TRUST_DIRECTORIES.iter();
    directories.any(|directory| Path::new(path).starts_with(directory))
}

/// Returns true for a file that the search finds by its place alone, and that may have nothing to do
/// with the cluster: one of the trust store, or a kubeconfig that is not one of kubeadm's.
pub(super) fn may_be_unrelated(path: &str) -> bool {
    let is_kubeconfig = Path::new(path).parent() == Some(Path::new(KUBE_DIR))
        && (path.ends_with(".conf") || path.contains("kubeconfig"));
    is_in_trust_store(path) || is_kubeconfig && !KUBEADM_KUBECONFIGS.contains(&path)
}

/// Returns true if the path is named like one of the cluster's certificates, keys or kubeconfigs.
fn has_credential_name(path: &str) -> bool {
    let mut endings = [".crt", ".key", ".pem"].into_iter();
    let is_pem = endings.any(|ending| path.ends_with(ending));
    is_pem && !is_in_trust_store(path) || KUBEADM_KUBECONFIGS.contains(&path)
}

fn name_in_directories(directories: &[(String, String)], real: &str) -> String {
    let path = Path::new(real);
    if directories.iter().any(|(name, _)| path.starts_with(name)) {
        return real.to_owned();
    }

    let named = directories.iter().find_map(|(name, target)| {
        let rest = path.strip_prefix(target).ok()?;
        Some(format!("{name}/{}", rest.display()))
    });
    named.unwrap_or_else(|| real.to_owned())
}

fn select_lines<'a>(listing: &'a str, kind: &'static str) -> impl Iterator<Item = &'a str> {
    listing
        .lines()
        .filter_map(move |line| line.strip_prefix(kind))
}

fn select_pairs(listing: &str, kind: &'static str) -> impl Iterator<Item = (String, String)> {
    let pairs = select_lines(listing, kind).filter_map(|line| line.split_once('\t'));
    pairs.map(|(name, real)| (name.to_owned(), real.to_owned()))
}

fn write_script(machine: &MachineModel, etcd: &EtcdFiles) -> String {
    let used = list_used_paths(machine, etcd);
    let keys = used.iter().flat_map(|path| key_names(path));
    let beside = keys.chain(etcd.files.keys().cloned());
    let beside: Vec<_> = beside.map(|path| quote(&path)).collect();
    let beside = beside.join(" ");
    let used: Vec<_> = used.iter().map(|path| quote(path)).collect();
    let used = used.join(" ");

    let usual = format!("{} {RED_HAT_TRUST}", PATHS.join(" "));
    let kubelet = kubelet_files::DIRECTORY;
    let network = NETWORK_DIRECTORIES.join(" ");
    format!(
        "set -- {used}\n{FIND}\nresolve {usual} {kubelet} {ROOT_KUBE_DIR} {KUBE_DIR}\n\
         list foreign {network} {USER_KUBECONFIGS} {KUBE_DIR}\n\
         list own {usual} {beside} {ROOT_KUBE_DIR}/config {KUBE_DIR}/*.conf {KUBE_DIR}/*kubeconfig* \
         {kubelet}/*-current.pem {kubelet}/kubelet.crt {kubelet}/kubelet.key\nexit 0"
    )
}

fn list_used_paths(machine: &MachineModel, etcd: &EtcdFiles) -> BTreeSet<String> {
    let mut paths = etcd.named.clone();
    paths.extend([ADMIN_KUBECONFIG.to_owned(), machine.kubelet_kubeconfig()]);

    for component in machine
        .components
        .iter()
        .filter(|component| component.kind != ComponentKind::Etcd)
    {
        for config in [&component.config, &component.current_config()] {
            let flags = config
                .flags
                .iter()
                .filter(|(flag, _)| flag != "bootstrap-kubeconfig");
            let named = flags.flat_map(|(flag, value)| paths_of_flag(flag, value));
            paths.extend(
                named.filter_map(|path| {
                    locate_on_host(config, path.trim_end_matches(SIGNER_SUFFIX))
                }),
            );
        }
        paths.extend(find_node_kubeconfig(component));
    }
    paths
}

/// Returns the path of the certificate that the API server serves from its next start on, or `None`
/// if the machine has no API server with that flag.
pub fn locate_api_certificate(machine: &MachineModel) -> Option<String> {
    let config = &machine.component(ComponentKind::ApiServer)?.config;
    locate_on_host(config, config.flag("tls-cert-file")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_anchors_and_further_kubeconfigs_may_be_unrelated() {
        for (path, expected) in [
            ("/etc/pki/ca-trust/source/anchors/company.crt", true),
            ("/etc/kubernetes/admin-old.conf", true),
            ("/etc/kubernetes/kubelet.kubeconfig.bak", true),
            ("/etc/kubernetes/scheduler.conf", false),
            ("/etc/kubernetes/pki/ca.crt", false),
        ] {
            assert_eq!(may_be_unrelated(path), expected, "{path}");
        }
    }

    #[test]
    fn a_file_behind_a_linked_directory_keeps_its_usual_path() {
        let listing = "directory\t/etc/kubernetes/ssl\t/etc/kubernetes/ssl\n\
            directory\t/etc/kubernetes/pki\t/etc/kubernetes/ssl\n\
            directory\t/var/lib/kubelet/pki\t/data/kubelet/pki\n";
        let directories: Vec<_> = select_pairs(listing, "directory\t").collect();

        for (real, name) in [
            ("/data/kubelet/pki/a.pem", "/var/lib/kubelet/pki/a.pem"),
            ("/etc/kubernetes/ssl/ca.crt", "/etc/kubernetes/ssl/ca.crt"),
            ("/srv/scheduler", "/srv/scheduler"),
        ] {
            assert_eq!(name_in_directories(&directories, real), name);
        }
    }

    #[test]
    fn only_a_directory_with_the_name_of_a_credential_is_misplaced() {
        for (path, expected) in [
            ("/etc/kubernetes/pki/apiserver.crt", true),
            ("/etc/kubernetes/pki/etcd/ca.key", true),
            ("/etc/kubernetes/admin.conf", true),
            ("/etc/kubernetes/pki/etcd", false),
            ("/etc/kubernetes/addons.conf", false),
            ("/usr/local/share/ca-certificates/company.crt", false),
        ] {
            assert_eq!(has_credential_name(path), expected, "{path}");
        }
    }
}
