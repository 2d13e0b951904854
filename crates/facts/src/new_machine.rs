//! Reads what a machine offers to a kubelet, before anything is changed on it.

use crate::kubelet;
use crate::machine::FIND_SWAP_AT_BOOT;
use crate::node::kubeconfig;
use jiff::Timestamp;
use kopsrun_cluster::{ReleaseVersion, RemoteHost, quote};
use kopsrun_health::{clock, disk};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize, Serializer};

/// A shell command that prints `cgroup-v1` if the machine uses cgroup v1.
pub(crate) const READ_CGROUPS: &str = "[ -e /sys/fs/cgroup/cgroup.controllers ] || echo cgroup-v1";

/// The kernel modules that every node needs.
pub(crate) const USUAL_MODULES: [&str; 2] = ["overlay", "br_netfilter"];

/// Directories that must allow programs to run: dpkg runs the scripts of packages in the first,
/// and the container runtime its network plugins in the second.
const PROGRAM_DIRECTORIES: [&str; 2] = ["/var/lib/dpkg/info", "/opt/cni/bin"];

/// Prints one line for each finding. It needs the shell function `disk` of [`disk::FUNCTION`], and the
/// variables `modules` and `directories`. A directory below `/opt` may be created only later, so its
/// nearest existing parent is checked.
const SCRIPT: &str = r#"echo "id $(cat /etc/machine-id)"; disk /var
[ ! -d /run/systemd/system ] || echo systemd
echo "kernel $(uname -r)"
# A container has the modules of its host.
for name in $modules; do [ -d /sys/module/$name ] || modprobe -qn $name || systemd-detect-virt -qc || echo "lacks $name"; done 2>/dev/null
for name in $directories; do
  dir=$name
  case $name in /opt/*) until [ -e "$dir" ]; do dir=$(dirname "$dir"); done ;; esac
  ! findmnt -no OPTIONS -T "$dir" | tail -n 1 | grep -qw noexec || echo "noexec $name"
done 2>/dev/null"#;

/// The result of one inspection of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "findings that have nothing to do with each other"
)]
pub struct NewMachineInspection {
    /// The machine ID.
    pub id: String,
    /// The difference between its clock and the controller's, in seconds.
    pub skew: i64,
    /// The free space below `/var`, in MiB.
    pub free: u64,
    pub swap: bool,
    /// True if a reboot would turn swap on.
    pub swaps_at_boot: bool,
    pub systemd: bool,
    /// The CA in the kubeconfig of the machine's kubelet, in base64. Empty if there is none.
    /// The file of `doctor --report` has only a digest of it.
    #[serde(serialize_with = "record_authority")]
    pub authority: String,
    pub kernel: Option<ReleaseVersion>,
    pub has_cgroup_v1: bool,
    /// The kernel modules that every node needs and this machine lacks.
    pub missing_modules: Vec<String>,
    /// The entries of [`PROGRAM_DIRECTORIES`] that are mounted `noexec`.
    pub noexec_directories: Vec<String>,
}

fn record_authority<S: Serializer>(authority: &str, record: S) -> Result<S::Ok, S::Error> {
    record.serialize_str(&kubeconfig::digest_authority(authority))
}

impl NewMachineInspection {
    pub async fn read_from(remote: &RemoteHost) -> Result<Self, OperationError> {
        let before = Timestamp::now();
        let lists = format!(
            "modules='{}' directories='{}'",
            USUAL_MODULES.join(" "),
            PROGRAM_DIRECTORIES.join(" ")
        );
        let script = [
            clock::SCRIPT,
            disk::FUNCTION,
            READ_CGROUPS,
            &lists,
            SCRIPT,
            FIND_SWAP_AT_BOOT,
        ]
        .join("\n");

        let (text, kernel, authority) = tokio::join!(
            remote.script(&script),
            remote.read_kernel(),
            kubelet::read_authority(remote)
        );
        let readings = Self::read(&text?, [before, Timestamp::now()]);
        Ok(Self {
            swap: kernel?.has_swap,
            authority: authority?,
            ..readings
        })
    }

    /// Parses the output of the script. The two times are those of the controller before and after
    /// the script ran; the machine's clock is compared with them.
    pub fn read(text: &str, start_and_end: [Timestamp; 2]) -> Self {
        let mut inspection = Self {
            skew: clock::offset(text, start_and_end).as_secs().abs(),
            free: disk::read(text)
                .get("/var")
                .map_or(u64::MAX, |disk| disk.free_mib),
            ..Self::default()
        };

        for line in text.lines() {
            let (word, value) = line.split_once(' ').unwrap_or((line, ""));
            match word {
                "id" => inspection.id = value.to_owned(),
                "swap" => inspection.swaps_at_boot = true,
                "systemd" => inspection.systemd = true,
                "kernel" => inspection.kernel = ReleaseVersion::parse(value),
                "cgroup-v1" => inspection.has_cgroup_v1 = true,
                "noexec" if PROGRAM_DIRECTORIES.contains(&value) => {
                    inspection.noexec_directories.push(value.to_owned());
                }
                "lacks" if USUAL_MODULES.contains(&value) => {
                    inspection.missing_modules.push(value.to_owned());
                }
                _ => {}
            }
        }
        inspection
    }
}

/// Returns true if the kubelet's `settings` let it start with cgroup v1. They may be YAML, JSON or
/// flags.
pub fn accepts_cgroup_v1(settings: &str) -> bool {
    settings.lines().any(|line| {
        let line = line.split('#').next().unwrap_or_default();
        let line = line.replace([' ', '"'], "");
        line.contains("failCgroupV1:false") || line.contains("--fail-cgroupv1=false")
    })
}

/// Returns those of the kernel modules that the machine can't load.
pub async fn list_missing_modules(
    remote: &RemoteHost,
    names: &[String],
) -> Result<Vec<String>, OperationError> {
    let test = r#"[ -d "/sys/module/$word" ] || modprobe -n "$word""#;
    list_failing(remote, names, test).await
}

/// Returns those of the `paths` that don't exist, and can't be created either.
pub async fn list_read_only_paths(
    remote: &RemoteHost,
    paths: &[String],
) -> Result<Vec<String>, OperationError> {
    let test = r#"d=$word; until [ -e "$d" ]; do d=${d%/*}; d=${d:-/}; done; [ "$d" = "$word" ] || [ -w "$d" ]"#;
    list_failing(remote, paths, test).await
}

/// Returns those of the `paths` that don't exist.
pub async fn list_missing_paths(
    remote: &RemoteHost,
    paths: &[String],
) -> Result<Vec<String>, OperationError> {
    list_failing(remote, paths, r#"[ -e "$word" ]"#).await
}

/// Runs the shell command `test` for each of the `words` as `$word`. Returns those for which it
/// fails.
async fn list_failing(
    remote: &RemoteHost,
    words: &[String],
    test: &str,
) -> Result<Vec<String>, OperationError> {
    let lines = words.iter().enumerate().map(|(index, word)| {
        let word = quote(word);
        format!("word={word}; {{ {test}; }} >/dev/null || echo {index}\n")
    });
    let output = remote.script(&lines.collect::<String>()).await?;

    let indexes = output.lines().filter_map(|line| line.parse::<usize>().ok());
    Ok(indexes
        .filter_map(|index| words.get(index).cloned())
        .collect())
}
