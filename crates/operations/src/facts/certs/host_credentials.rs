//! Reads every file of a host that holds a CA, a certificate, a key or a kubeconfig. The paths are
//! text from that host, and are used only there.

use super::credential_file::{PemBlock, PemSection, parse_sections};
use super::etcd_files::EtcdFiles;
use super::kubelet_files;
use crate::engine::cluster_site::ClusterSite;
use crate::engine::{StepFailure, host_files};
use crate::facts::machine::{find_node_kubeconfig, locate_on_host, read_machine};
use kopsrun_backup::find_certificates::{HostFile, key_names};
use kopsrun_backup::{PATHS, paths_of_flag};
use kopsrun_cluster::machine::layout::{ADMIN_KUBECONFIG, KUBE_DIR};
use kopsrun_cluster::machine::{ComponentKind, MachineModel};
use kopsrun_cluster::{RemoteHost, quote};
use std::collections::{BTreeMap, BTreeSet};

/// A script that prints `used NAME PATH` for each argument and for each file that it refers to, and
/// defines the function `list`. The last path of each printed line has its links resolved.
const FIND: &str = r#"named() {
  sed -nE 's/^[^#]*\b(certificate-authority|client-certificate|client-key|clientCAFile|tlsCertFile|tlsPrivateKeyFile|kubeconfig)"?: *["'\'']?(\/[^]"'\'',} ]+).*/\2/p' /dev/null "$@" 2>/dev/null
}
set -f
more=$(named "$@")
for file in "$@" $more $(named $more); do [ ! -f "$file" ] || printf 'used\t%s\t%s\n' "$file" "$(readlink -f -- "$file")"; done
set +f
list() { kind=$1; shift; realpath -qez -- "$@" | xargs -0r sh -c 'find "$@" -type f -size -1024k ! -name ".*" -printf "$0\t%p\n"' "$kind"; }"#;

/// The directories in which network add-ons keep their credentials.
pub(crate) const NETWORK_DIRECTORIES: [&str; 3] =
    ["/etc/cni/net.d", "/etc/calico/certs", "/etc/cilium/certs"];

/// A shell expression for the kubeconfigs of users. A user's link is not followed.
const USER_KUBECONFIGS: &str = "$(find /home/*/.kube/config -maxdepth 0 -type f 2>/dev/null)";

/// The suffix of a file that holds only the first CA of another file, for the controller manager's
/// signer.
pub(crate) const SIGNER_SUFFIX: &str = ".signer";

#[derive(Clone)]
pub(crate) struct CredentialFile {
    pub(crate) found: HostFile,
    pub(crate) sections: Vec<PemSection>,
}

impl CredentialFile {
    pub(crate) fn parse(found: HostFile) -> Self {
        Self {
            sections: parse_sections(found.bytes.expose()),
            found,
        }
    }

    pub(crate) fn blocks(&self) -> impl Iterator<Item = &PemBlock> {
        self.sections.iter().flat_map(|section| &section.blocks)
    }

    pub(crate) fn trusts(&self, key: &PemBlock) -> bool {
        self.sections.iter().any(|section| section.trusts(key))
    }
}

/// Credential files, keyed by their path with links resolved.
pub(crate) type CredentialFiles = BTreeMap<String, CredentialFile>;

pub(crate) struct HostCredentials {
    pub(crate) remote: RemoteHost,
    pub(crate) machine: MachineModel,
    pub(crate) files: CredentialFiles,
    /// The files of network add-ons and of users, and copies elsewhere. They are never written.
    pub(crate) foreign: CredentialFiles,
    /// Maps each path that a component's settings name to its path in `files`.
    used: BTreeMap<String, String>,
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

impl HostCredentials {
    pub(crate) async fn read(site: &ClusterSite, host: &str) -> Result<Self, StepFailure> {
        let remote = site.host(host).await?;
        let (machine, etcd) =
            tokio::try_join!(read_machine(&remote), EtcdFiles::read(site, &remote))?;
        let used = list_used_paths(&machine, &etcd);

        let beside = used
            .iter()
            .flat_map(|path| key_names(path))
            .chain(etcd.files.into_keys());
        let beside: Vec<_> = beside.map(|path| quote(&path)).collect();
        let beside = beside.join(" ");
        let used: Vec<_> = used.iter().map(|path| quote(path)).collect();
        let used = used.join(" ");
        let usual = PATHS.join(" ");
        let kubelet = kubelet_files::DIRECTORY;
        let network = NETWORK_DIRECTORIES.join(" ");
        let script = format!(
            "set -- {used}\n{FIND}\nlist foreign {network} {USER_KUBECONFIGS} {KUBE_DIR}\n\
             list own {usual} {beside} /etc/pki/ca-trust/source/anchors /root/.kube/config {KUBE_DIR}/*.conf {KUBE_DIR}/*kubeconfig* \
             {kubelet}/*-current.pem {kubelet}/kubelet.crt {kubelet}/kubelet.key\nexit 0"
        );
        let listing = remote.script(&script).await?;

        let lines = |kind: &'static str| {
            listing
                .lines()
                .filter_map(move |line| line.strip_prefix(kind))
        };
        let used: BTreeMap<_, _> = lines("used\t")
            .filter_map(|line| line.split_once('\t'))
            .collect();
        let own: BTreeSet<_> = lines("own\t").chain(used.values().copied()).collect();
        let paths: BTreeSet<_> = own.iter().copied().chain(lines("foreign\t")).collect();
        let paths: Vec<_> = paths.into_iter().collect();
        let all = host_files::files(&remote, &paths).await?;

        // A private key with any other owner counts as foreign: that owner may be the very person
        // who is to be locked out.
        let owners = used
            .values()
            .filter_map(|path| Some(all.get(*path)?.owner.clone()));
        let owners: BTreeSet<_> = owners
            .chain(["root", "kube", "etcd"].map(str::to_owned))
            .collect();
        let is_personal = |file: &CredentialFile| {
            !owners.contains(&file.found.owner) && file.blocks().any(PemBlock::is_private)
        };

        let (files, foreign) = all
            .into_iter()
            .map(|(path, file)| (path, CredentialFile::parse(file)))
            .partition(|(path, file)| own.contains(path.as_str()) && !is_personal(file));
        let used = used
            .into_iter()
            .map(|(name, path)| (name.to_owned(), path.to_owned()))
            .collect();
        Ok(Self {
            remote,
            machine,
            files,
            foreign,
            used,
        })
    }

    /// Returns true if a component reads `path`, which is a key of `files`.
    pub(crate) fn is_used(&self, path: &str) -> bool {
        self.used.values().any(|used| used == path)
    }

    /// Returns the file that a component's settings call `name`, with its path in `files`.
    pub(crate) fn find_named(&self, name: &str) -> Option<(&String, &CredentialFile)> {
        self.files
            .get_key_value(self.used.get(name).map_or(name, String::as_str))
    }

    /// Like [`Self::find_named`], but for the file that `flag` names at the component's next start.
    pub(crate) fn find_by_flag(
        &self,
        kind: ComponentKind,
        flag: &str,
    ) -> Option<(&String, &CredentialFile)> {
        let config = &self.machine.component(kind)?.config;
        self.find_named(&locate_on_host(config, config.flag(flag)?)?)
    }
}

/// Returns the private key of a certificate or a public key, with its path.
pub(crate) fn find_private_key<'a>(
    files: &'a CredentialFiles,
    public: &PemBlock,
) -> Option<(&'a String, &'a PemBlock)> {
    files.iter().find_map(|(path, file)| {
        Some((
            path,
            file.blocks()
                .find(|block| block.is_private_key_of(public))?,
        ))
    })
}
