//! Selects the kubelet flags of the old nodes that the new machines get: those of the operator, but
//! none that belongs to a lost machine.

use super::configuration::{is_in, names_any};
use super::set_contents::SetContents;
use kopsrun_backup::ComponentConfig;
use kopsrun_backup::manifest::SetManifest;
use kopsrun_facts::configuration::group_by_text;
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_state::{ClusterHost, ClusterState, PlanResult, collect_all};
use kopsrun_step_engine::PlanImpact;
use kopsrun_step_engine::wording::list_some;
use kopsrun_steps::create::SeedFile;
use kopsrun_tools::backup::unpacked_set::{ArchivedFile, ArchivedFiles};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The flags that identify a machine, or that kubeadm and kopsrun set for the new one.
const MACHINE_FLAGS: &str = "bootstrap-kubeconfig cgroup-driver config container-runtime-endpoint hostname-override \
    image-service-endpoint kubeconfig node-ip pod-infra-container-image provider-id register-with-taints";

/// A name without dashes, and a value.
pub(super) type KubeletFlag = (String, String);

/// The kubelets of the old cluster.
pub(super) struct RecordedKubelets<'a> {
    pub(super) set: &'a SetManifest,
    /// The commands, by host.
    pub(super) commands: &'a BTreeMap<String, ComponentConfig>,
    /// The contents of `config.yaml`, by host.
    pub(super) configurations: &'a BTreeMap<String, Json>,
    /// The files that flags and settings named, by host.
    pub(super) files: &'a BTreeMap<String, ArchivedFiles>,
    /// The addresses of the old control-plane nodes.
    pub(super) addresses: &'a BTreeSet<String>,
}

/// The kubelet flags of the new machines.
#[derive(Default)]
pub(super) struct AdoptedKubeletFlags {
    pub(super) by_host: BTreeMap<String, Vec<KubeletFlag>>,
    /// Notes for the plan. They show no value, because one may be secret.
    pub(super) notes: Vec<String>,
}

impl<'a> RecordedKubelets<'a> {
    pub(super) fn from_set(contents: &'a SetContents) -> Self {
        Self {
            set: &contents.set.manifest,
            commands: &contents.unpacked.kubelets,
            configurations: &contents.unpacked.kubelet_configurations,
            files: &contents.unpacked.kubelet_files,
            addresses: &contents.cluster.addresses,
        }
    }

    /// Returns the flags for the hosts of the `spec`, except for the `kept` workers.
    pub(super) fn adopt_flags(
        &self,
        spec: &ClusterSpec,
        kept: &[String],
        state: &ClusterState,
    ) -> PlanResult<AdoptedKubeletFlags> {
        let mut hosts = spec.hosts();
        hosts.retain(|host| !kept.contains(host));
        let sorted = collect_all(hosts.iter().map(|host| {
            let flags = self.list_candidates(spec, host).into_iter();
            collect_all(
                flags.map(|flag| Ok((self.fits_machine(&flag, spec, state.host(host))?, flag))),
            )
        }))?;

        let mut adopted = AdoptedKubeletFlags::default();
        let mut notes = Vec::new();
        for (host, flags) in hosts.iter().zip(sorted) {
            if !self.commands.contains_key(host) && self.set.list_hosts().any(|old| old == host) {
                notes.push((
                    host.as_str(),
                    "the set lacks the node's own kubelet flags".to_owned(),
                ));
            }
            let names = flags
                .iter()
                .map(|(fits, (name, _))| (*fits, format!("--{name}")));
            let cause = "an old address, a missing path or a special character";
            let texts = describe_adoption("flags", cause, &names.collect::<Vec<_>>());
            notes.extend(texts.map(|text| (host.as_str(), text)));

            let usable = flags
                .into_iter()
                .filter_map(|(fits, flag)| fits.then_some(flag));
            adopted.by_host.insert(host.clone(), usable.collect());
        }
        adopted.notes = group_by_text(notes);
        Ok(adopted)
    }

    /// Returns the files for the kubelet of each host of the `spec`, except for the `kept` workers, and
    /// the notes that name them.
    pub(super) fn adopt_files(
        &self,
        spec: &ClusterSpec,
        kept: &[String],
    ) -> (BTreeMap<String, Vec<SeedFile>>, Vec<String>) {
        let mut by_host = BTreeMap::new();
        let mut notes = Vec::new();
        let hosts = spec.hosts();
        for host in hosts.iter().filter(|host| !kept.contains(host)) {
            let files = self.list_files(spec, host).filter_map(|(path, file)| {
                Some(SeedFile {
                    path: HostPath::new(path)?,
                    content: file.content.clone(),
                    mode: 0o600,
                })
            });
            let files: Vec<_> = files.collect();
            if !files.is_empty() {
                let paths: Vec<&str> = files.iter().map(|file| &*file.path).collect();
                let text = format!(
                    "the kubelet gets these files from the set: {}",
                    paths.join(", ")
                );
                notes.push((host.as_str(), text));
                by_host.insert(host.clone(), files);
            }
        }
        (by_host, group_by_text(notes))
    }

    /// Returns the files of the old node with this name, without those that have an old address.
    fn list_files(
        &self,
        spec: &ClusterSpec,
        host: &str,
    ) -> impl Iterator<Item = (&String, &ArchivedFile)> {
        let mut own = self.files.get(host);
        own.take_if(|_| self.is_promoted(spec, host));
        own.into_iter()
            .flatten()
            .filter(|(_, file)| self.is_portable(file))
    }

    fn is_portable(&self, file: &ArchivedFile) -> bool {
        let text = String::from_utf8_lossy(file.content.expose());
        // A resolver's address stays valid, but the kubelet can't listen on an old one.
        !text.contains("KubeletConfiguration") || !names_any(&text, self.addresses)
    }

    /// Returns true if `host` becomes a control-plane node, but was none. It gets nothing of its own
    /// archive: a worker must not choose what runs beside the CA keys.
    pub(super) fn is_promoted(&self, spec: &ClusterSpec, host: &str) -> bool {
        let archives = self.set.control_planes(&spec.control_plane_hosts);
        spec.is_control_plane(host) && archives.iter().all(|old| old.node != host)
    }

    /// Returns the operator's flags of the old node with this name. A host without one, or a
    /// promoted one, gets the flags that all old nodes had.
    fn list_candidates(&self, spec: &ClusterSpec, host: &str) -> Vec<KubeletFlag> {
        if let Some(command) = self.commands.get(host)
            && !self.is_promoted(spec, host)
        {
            return list_own_flags(command);
        }

        let archives = self.set.control_planes(&spec.control_plane_hosts);
        let mut commands = archives
            .iter()
            .filter_map(|old| self.commands.get(&old.node));
        let mut shared = commands.next().map(list_own_flags).unwrap_or_default();
        shared.retain(|flag| {
            self.commands
                .values()
                .all(|other| other.flags.contains(flag))
        });
        shared
    }

    /// Returns false if the kubelet of the new machine could not start with the flag.
    fn fits_machine(
        &self,
        flag: &KubeletFlag,
        spec: &ClusterSpec,
        host: ClusterHost<'_>,
    ) -> PlanResult<bool> {
        let (name, value) = flag;
        // kubeadm writes all flags into one variable, which systemd splits again.
        let is_plain = |c: char| c.is_ascii_graphic() && !"\"'\\$`".contains(c);
        Ok(name.chars().chain(value.chars()).all(is_plain)
            && self.fits_value(name, value, spec, host)?)
    }

    /// Returns false if `value` has the address of an old machine, or is a path that neither `host` nor
    /// the set has.
    pub(super) fn fits_value(
        &self,
        name: &str,
        value: &str,
        spec: &ClusterSpec,
        host: ClusterHost<'_>,
    ) -> PlanResult<bool> {
        if names_any(value, self.addresses) {
            return Ok(false);
        }

        let own_addresses = self
            .commands
            .values()
            .filter_map(|command| command.flag("node-ip"));
        if own_addresses
            .flat_map(|list| list.split(','))
            .any(|address| address == value)
        {
            return Ok(false);
        }
        let is_cgroup = name.to_lowercase().contains("cgroup");
        let mut files = self.list_files(spec, host.name);
        let is_in_set = files.any(|(path, _)| Path::new(path).starts_with(value));
        Ok(!value.starts_with('/') || is_cgroup || is_in_set || host.has_path(value)?)
    }
}

/// Returns the notes on a kubelet's flags or settings. Each of the `names` comes with whether it is kept.
pub(super) fn describe_adoption(
    kind: &str,
    cause: &str,
    names: &[(bool, String)],
) -> impl Iterator<Item = String> + use<> {
    let describe = |is_kept: bool, text: String| {
        let names = names.iter().filter(|(fits, _)| *fits == is_kept);
        let names = list_some(names.map(|(_, name)| name.escape_debug().to_string()));
        (!names.is_empty()).then(|| format!("{text}: {names}"))
    };
    let lost = format!("these kubelet {kind} are left out, because they have {cause}");
    let notes = [
        describe(true, format!("the kubelet gets these {kind} from the set")),
        describe(false, PlanImpact::Lost.describe(lost)),
    ];
    notes.into_iter().flatten()
}

/// Returns the flags that an operator has given the kubelet.
fn list_own_flags(command: &ComponentConfig) -> Vec<KubeletFlag> {
    // kubeadm may sort a repeated flag. The last value counts, but the kubelet merges maps.
    let is_in_effect = |flag: &&KubeletFlag| {
        flag.1.contains(['=', '<']) || command.flag(&flag.0) == Some(flag.1.as_str())
    };
    let own = command
        .flags
        .iter()
        .filter(|flag| !is_in(MACHINE_FLAGS, &flag.0));
    own.filter(is_in_effect).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kopsrun_facts::test_objects::make_backup_set;
    use kopsrun_state::PlantedState;
    use kopsrun_step_engine::test_cluster::TestCluster;

    const INVENTORY: &str = "[kube_control_plane]\ncp1\ncp2\nw2\n[kube_node]\nw1\nw3\n";

    #[test]
    fn the_flags_of_the_operator_come_back_without_those_of_the_machine() {
        let command = |flags: &str| {
            let unit = format!("ExecStart=kubelet --cloud-provider=external {flags}");
            ComponentConfig::from_unit(&unit, &[], "kubelet").expect("a command")
        };
        let commands = BTreeMap::from(
            [
                (
                    "cp1",
                    "--provider-id=aws:///i-1 --max-pods=9 --max-pods=50 --node-labels=rack=a",
                ),
                (
                    "w1",
                    "--node-ip=10.0.0.5 --address=10.0.0.5 --config-dir=/gone --tls-cert-file=/own.crt",
                ),
                ("w2", "--anonymous-auth=true"),
                ("w3", "--v=4"),
            ]
            .map(|(host, flags)| (host.to_owned(), command(flags))),
        );
        let file = || ArchivedFile {
            content: kopsrun_safe_types::secret::Secret::new(Vec::new()),
            mode: 0o600,
        };
        let files =
            ["w1", "w2"].map(|host| (host.to_owned(), [("/own.crt".to_owned(), file())].into()));
        let old = RecordedKubelets {
            files: &files.into(),
            set: &make_backup_set(&["cp1"], &[]).manifest,
            commands: &commands,
            configurations: &BTreeMap::new(),
            addresses: &BTreeSet::new(),
        };

        let cluster = TestCluster::with_inventory(INVENTORY);
        let spec = ClusterSpec::read(&cluster.cx.site).expect("a spec");
        let mut state = PlantedState::new(&cluster.cx);
        let paths = vec!["/gone".to_owned()];
        state.plant(
            &["hosts", "w1", "missing_paths", &format!("{paths:?}")],
            paths,
        );
        let adopted = state.result(|state| old.adopt_flags(&spec, &["w3".to_owned()], state));

        let list = |host: &str| {
            let flags = adopted.by_host[host].iter();
            let flags: Vec<_> = flags
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            flags.join(" ")
        };
        assert_eq!(
            list("cp1"),
            "cloud-provider=external max-pods=50 node-labels=rack=a"
        );
        assert_eq!(list("w1"), "cloud-provider=external tls-cert-file=/own.crt");
        // A worker that becomes a control-plane node gets none of its files.
        let (files, _) = old.adopt_files(&spec, &[]);
        assert_eq!(files.keys().collect::<Vec<_>>(), ["w1"]);
        assert_eq!([list("cp2"), list("w2")], ["cloud-provider=external"; 2]);
        assert!(!adopted.by_host.contains_key("w3"));
        let left_out = adopted.notes.last().expect("a note");
        assert!(
            left_out.starts_with("w1: ") && left_out.ends_with("--address, --config-dir"),
            "{left_out}"
        );
    }
}
