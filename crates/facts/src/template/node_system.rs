//! The system below a node's components: programs, the packages that own them, and kernel settings.
//! All values are reported by the host and are not trusted.

use crate::new_machine::USUAL_MODULES;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// Commands that kubelets, runtimes, and network and storage plugins call on the host. Their
/// versions don't matter.
const TOOLS: &str = "iptables nft conntrack ipset ipvsadm socat ethtool modprobe apparmor_parser openssl \
                     mount.nfs mount.cifs iscsiadm cryptsetup mkfs.ext4 mkfs.xfs";
/// The role `kubernetes_node` sets these on every node. With `protectKernelDefaults`, a kubelet doesn't start without the first six.
pub const USUAL_SYSCTLS: [(&str, &str); 9] = [
    ("kernel.keys.root_maxbytes", "25000000"),
    ("kernel.keys.root_maxkeys", "1000000"),
    ("kernel.panic", "10"),
    ("kernel.panic_on_oops", "1"),
    ("vm.overcommit_memory", "1"),
    ("vm.panic_on_oom", "0"),
    ("net.ipv4.ip_forward", "1"),
    ("net.bridge.bridge-nf-call-iptables", "1"),
    ("net.bridge.bridge-nf-call-ip6tables", "1"),
];
/// The packages of the repository pkgs.k8s.io.
pub const KUBERNETES_PACKAGES: [&str; 5] = [
    "kubelet",
    "kubeadm",
    "kubectl",
    "kubernetes-cni",
    "cri-tools",
];

/// An executable file on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeProgram {
    pub path: HostPath,
    /// The file size in bytes.
    pub size: u64,
    /// The checksum in hex, or empty if read with [`ProgramCheck::Size`].
    pub sha256: String,
}

/// The method of comparing programs. Checksums are slow: a node has hundreds of megabytes of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProgramCheck {
    #[default]
    Checksum,
    Size,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePackage {
    pub version: String,
    pub is_held: bool,
    /// True if the Linux distribution provides the package. Each release has its own build of such
    /// a package, so its files are never copied.
    pub is_of_distribution: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SelinuxMode {
    Permissive,
    Enforcing,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSystem {
    /// The distribution and its version, such as `debian 12`.
    pub release: String,
    /// The CPU architecture, such as `x86_64`.
    pub architecture: String,
    /// The package manager: `apt`, `dnf`, or empty.
    pub manager: String,
    /// `None` without SELinux.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selinux: Option<SelinuxMode>,
    pub programs: BTreeSet<NodeProgram>,
    /// Symbolic links, with their targets.
    pub links: BTreeMap<String, String>,
    /// The packages that own a program, by name.
    pub packages: BTreeMap<String, NodePackage>,
    /// The package of each installed command of [`TOOLS`], by command.
    pub tools: BTreeMap<String, String>,
    /// The sysctls that the operator's files set at boot: by key, the value and the file.
    #[serde(serialize_with = "record_usual_sysctls")]
    pub sysctls: BTreeMap<String, (String, String)>,
    /// The kernel modules that are to be loaded at boot, each with true if it is loaded now.
    pub modules: BTreeMap<String, bool>,
    /// The configuration files and directories that exist.
    pub settings: BTreeSet<String>,
    /// The current values. They are not recorded, because a sysctl may hold a key.
    #[serde(skip)]
    live_sysctls: BTreeMap<String, String>,
    /// The package that owns each file, by path without the prefix `/usr`.
    owners: BTreeMap<String, String>,
}

/// Records only the sysctls that rules check, because another one may hold a key.
fn record_usual_sysctls<S: Serializer>(
    sysctls: &BTreeMap<String, (String, String)>,
    record: S,
) -> Result<S::Ok, S::Error> {
    record.collect_map(
        USUAL_SYSCTLS
            .iter()
            .filter_map(|(key, _)| sysctls.get_key_value(*key)),
    )
}

/// The input of `read_node.sh`: the paths and commands to examine.
#[derive(Debug, Default)]
pub struct SystemQuery {
    pub files: BTreeSet<String>,
    pub programs: BTreeSet<String>,
    pub named: BTreeSet<String>,
    pub commands: BTreeSet<String>,
    pub check: ProgramCheck,
}

/// Returns true if `text` has no character that is special to a shell, and is not an option.
pub fn is_plain_word(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "/._@:+~-".contains(c))
}

/// Returns true if the sysctl can be copied to another machine. It can't if it names the machine or
/// one of its interfaces, depends on its memory, or starts a program.
fn is_shared_sysctl(key: &str) -> bool {
    let of_interface = [".conf.", ".neigh."]
        .iter()
        .filter_map(|part| key.split_once(part))
        .any(|(_, rest)| {
            !["all.", "default.", "lo."]
                .iter()
                .any(|any| rest.starts_with(any))
        });
    let machine_specific = [
        "hostname",
        "stable_secret",
        "hugepages",
        "min_free_kbytes",
        "core_pattern",
        "modprobe",
        "hotplug",
        "poweroff_cmd",
    ];

    is_plain_word(key) && !of_interface && !machine_specific.iter().any(|part| key.contains(part))
}

impl NodeSystem {
    pub async fn read(remote: &RemoteHost, query: &SystemQuery) -> Result<Self, OperationError> {
        Ok(Self::parse(&Self::read_text(remote, query).await?))
    }

    /// Returns the text for [`Self::parse`].
    pub async fn read_text(
        remote: &RemoteHost,
        query: &SystemQuery,
    ) -> Result<String, OperationError> {
        let [files, programs, named, commands] =
            [&query.files, &query.programs, &query.named, &query.commands].map(|words| {
                let words: Vec<_> = words
                    .iter()
                    .map(String::as_str)
                    .filter(|word| is_plain_word(word))
                    .collect();
                quote(&words.join(" "))
            });

        let script = format!(
            "files={files} programs={programs} named={named} commands={commands} tools='{TOOLS}' keys='{}' hashes={}\n\
             directories='/usr/local/sbin /usr/local/bin /opt/bin /usr/sbin /usr/bin'\n{}",
            USUAL_SYSCTLS.map(|(key, _)| key).join(" "),
            query.check == ProgramCheck::Checksum,
            include_str!("read_node.sh")
        );
        Ok(remote.script(&script).await?)
    }

    /// Parses the output of `read_node.sh`. Unknown lines and unsafe values are ignored.
    pub fn parse(text: &str) -> Self {
        let mut found = Self::default();
        let mut sizes = Vec::new();
        let mut sums = BTreeMap::new();
        let mut tools = Vec::new();
        let is_path = |path| is_plain_word(path) && HostPath::new(path).is_some();
        let is_package = |name: &str| {
            is_plain_word(name) && !name.contains(['/', '~', '@', ':']) && !name.ends_with('-')
        };

        for line in text.lines().take(5000) {
            let fields: Vec<_> = line.split_whitespace().collect();
            match fields[..] {
                ["release", ref words @ ..] => found.release = words.join(" "),
                ["architecture", name] => found.architecture = name.into(),
                ["manager", name @ ("apt" | "dnf")] => found.manager = name.into(),
                ["selinux", "0"] => found.selinux = Some(SelinuxMode::Permissive),
                ["selinux", "1"] => found.selinux = Some(SelinuxMode::Enforcing),
                ["file", path] if is_path(path) => drop(found.settings.insert(path.into())),
                ["link", path, to] if is_path(path) && is_path(to) => {
                    found.links.insert(path.into(), to.into());
                }
                ["program", path, size] if is_path(path) => {
                    sizes.extend(HostPath::new(path).zip(size.parse::<u32>().ok()));
                }
                ["sha256", sum, path] if is_plain_word(sum) => drop(sums.insert(path, sum)),
                ["tool", name, path] if TOOLS.split(' ').any(|tool| tool == name) => {
                    tools.push((name, path));
                }
                ["owner", name, path] if is_package(name) => drop(
                    found
                        .owners
                        .insert(path.trim_start_matches("/usr").into(), name.into()),
                ),
                ["package", name, version, wanted, ref maker @ ..] if is_plain_word(version) => {
                    let package = NodePackage {
                        version: version.into(),
                        is_held: wanted == "hold",
                        is_of_distribution: maker == ["distribution"] && !name.starts_with("kube"),
                    };
                    found.packages.insert(name.into(), package);
                }
                ["sysctl", file, key, ref value @ ..] => {
                    let key = key.trim_start_matches('-').replace('/', ".");
                    // `99-sysctl.conf` is a link that a package owns, but kubespray writes through
                    // it.
                    if is_shared_sysctl(&key)
                        && (found.owner(file).is_none() || file.ends_with("/99-sysctl.conf"))
                    {
                        found.sysctls.insert(key, (value.join(" "), file.into()));
                    }
                }
                ["live", key, ref value @ ..] => drop(
                    found
                        .live_sysctls
                        .insert(key.replace('/', "."), value.join(" ")),
                ),
                ["module", name, ref state @ ..] if is_package(name) => {
                    found.modules.insert(name.into(), !state.is_empty());
                }
                _ => {}
            }
        }

        found.tools = tools
            .iter()
            .filter_map(|(name, path)| {
                // On Flatcar, commands don't belong to packages.
                let package = found
                    .owner(path)
                    .or(found.manager.is_empty().then_some(name))?;
                Some(((*name).to_owned(), package.to_owned()))
            })
            .collect();

        found
            .programs
            .extend(sizes.into_iter().map(|(path, size)| NodeProgram {
                sha256: sums.get(&*path).copied().unwrap_or_default().to_owned(),
                size: size.into(),
                path,
            }));
        found.without_files_of_distribution()
    }

    /// Removes the packages that own no program, and the files that the distribution provides
    /// outside `/etc`.
    fn without_files_of_distribution(mut self) -> Self {
        let all = self.clone();
        self.packages.retain(|name, _| {
            all.programs
                .iter()
                .any(|one| all.owner(&one.path) == Some(name))
        });

        let is_copied = |path: &str| {
            path.starts_with("/etc/")
                || all.owner(path).is_none_or(|name| {
                    self.packages
                        .get(name)
                        .is_some_and(|one| !one.is_of_distribution)
                })
        };

        // A script that a unit runs is already listed as a configuration file.
        self.programs
            .retain(|one| is_copied(&one.path) && !all.settings.contains(&*one.path));
        self.settings.retain(|path| is_copied(path));
        self.links.retain(|path, to| {
            is_copied(to) || !path.starts_with("/usr/") || path.starts_with("/usr/local/")
        });
        self
    }

    /// Returns the package that installed this file, or `None` if no package owns it.
    pub fn owner(&self, path: &str) -> Option<&str> {
        self.owners
            .get(path.trim_start_matches("/usr"))
            .map(String::as_str)
    }

    /// Returns the sysctls for a new node: [`USUAL_SYSCTLS`], overridden by this node's files.
    pub fn wanted_sysctls(&self) -> BTreeMap<&str, &str> {
        let configured = self
            .sysctls
            .iter()
            .map(|(key, (value, _))| (key.as_str(), value.as_str()));
        USUAL_SYSCTLS.into_iter().chain(configured).collect()
    }

    /// Returns the facts to compare with `other`, by their labels. Programs are not included, nor
    /// are differences that only follow from another release of the distribution.
    pub(crate) fn list_facts(&self, other: &Self) -> BTreeMap<String, String> {
        let mut facts = BTreeMap::new();
        for (name, package) in &self.packages {
            let held = if package.is_held { ", held" } else { "" };
            if !package.is_of_distribution || self.release == other.release {
                facts.insert(
                    format!("package {name}"),
                    format!("{}{held}", package.version),
                );
            } else if other.packages.contains_key(name) || self.release < other.release {
                facts.insert(format!("package {name}"), format!("installed{held}"));
            }
        }

        if let Some(mode) = self.selinux
            && other.selinux.is_some()
        {
            facts.insert("SELinux".to_owned(), format!("{mode:?}").to_lowercase());
        }

        for (name, package) in &self.tools {
            if self.release == other.release {
                facts.insert(format!("command {name}"), format!("from {package}"));
            } else if other.tools.contains_key(name) || self.release < other.release {
                facts.insert(format!("command {name}"), "installed".to_owned());
            }
        }

        for (key, value) in self.wanted_sysctls() {
            let live = self
                .live_sysctls
                .get(key)
                .filter(|live| *live != value && other.live_sysctls.contains_key(key));
            facts.insert(
                format!("sysctl {key}"),
                live.map_or(value.to_owned(), |live| {
                    format!("{live} instead of {value}")
                }),
            );
        }

        let modules = self
            .modules
            .keys()
            .filter(|name| !USUAL_MODULES.contains(&name.as_str()));
        facts.extend(
            modules.map(|name| (format!("kernel module {name}"), "loaded at boot".to_owned())),
        );
        facts.extend(
            self.links
                .iter()
                .map(|(path, to)| (path.clone(), format!("a link to {to}"))),
        );
        facts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PACKAGED: &str = "file /usr/lib/containerd.service\nfile /etc/config.toml\nfile /usr/lib/kubelet.service
program /usr/bin/containerd 5\nprogram /usr/bin/kubelet 7\nprogram /opt/$(x) 1\nsha256 ab /usr/bin/kubelet\ntool socat /usr/bin/socat
owner containerd /usr/bin/containerd\nowner containerd /lib/containerd.service\nowner containerd /etc/config.toml
owner kubelet /usr/bin/kubelet\nowner kubelet /usr/lib/kubelet.service\nowner openssh-server- /usr/bin/socat
package containerd 1.6 install distribution\npackage kubelet 1.34.3-1.1 hold Kubernetes Authors\nrelease debian 12\nmanager apt";

    #[test]
    fn files_of_the_distribution_are_not_copied() {
        let system = NodeSystem::parse(PACKAGED);
        assert_eq!(
            system
                .programs
                .iter()
                .map(|program| (&*program.path, &*program.sha256))
                .collect::<Vec<_>>(),
            [("/usr/bin/kubelet", "ab")]
        );
        assert_eq!(
            system.settings.iter().collect::<Vec<_>>(),
            ["/etc/config.toml", "/usr/lib/kubelet.service"]
        );
        assert!(system.packages["kubelet"].is_held && system.tools.is_empty());
    }

    #[test]
    fn only_another_release_explains_another_version() {
        let old = NodeSystem::parse(PACKAGED);
        let is_alike = |text: &str| {
            let new = NodeSystem::parse(text);
            old.list_facts(&new) == new.list_facts(&old)
        };
        let newer = PACKAGED.replace("1.6", "1.7");
        assert!(!is_alike(&newer));
        let newer = newer.replace("debian 12", "debian 13");
        assert!(is_alike(&newer));
        assert!(
            !is_alike(&newer.replace("hold", "install"))
                && !is_alike(&newer.replace("34.3", "34.4"))
        );
    }

    #[test]
    fn sysctls_of_one_machine_stay_there() {
        let keys = [
            "kernel.hostname",
            "net.ipv4.conf.eth0.rp_filter",
            "net/ipv4/conf/all/rp_filter",
            "vm.nr_hugepages",
        ];
        let system = NodeSystem::parse(
            &keys
                .map(|key| format!("sysctl /etc/a.conf {key} 1\n"))
                .concat(),
        );
        assert_eq!(
            system.sysctls.keys().collect::<Vec<_>>(),
            ["net.ipv4.conf.all.rp_filter"]
        );
    }
}
