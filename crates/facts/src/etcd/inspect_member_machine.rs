//! Inspects the machine of an etcd member: its process, programs and data directory.

use crate::etcd::etcd_service::{EtcdService, read_instances};
use base64::Engine as _;
use kopsrun_cluster::etcd::etcd_instance::EtcdInstances;
use kopsrun_cluster::{RemoteHost, etcd::wal, quote};
use kopsrun_step_engine::OperationError;
use serde::{Deserialize, Serialize};

/// The result of one inspection of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineInspection {
    pub running: bool,
    pub data: Option<DataDirState>,
    /// The first line of `etcd --version`, or `None` if the program is missing. For etcd in a
    /// container, it is known only while the container runs.
    pub program: Option<String>,
    /// True if the host has the service's systemd unit.
    pub unit: bool,
    /// True if the host has the runtime that the service needs, if any: a kubelet or Docker.
    pub has_runtime: bool,
    /// The host's own etcd.
    pub member: Option<EtcdService>,
    /// True if the data directory exists, even if it is empty.
    pub directory: bool,
    /// True if the data directory has no member's data but other files, such as the `fixtures` of
    /// `--peer-auto-tls`.
    pub has_only_other_files: bool,
}

impl MachineInspection {
    /// Joins the machine's `instances` with its `files` at the paths of `service`.
    pub fn new(instances: &EtcdInstances, service: &EtcdService, files: MemberFiles) -> Self {
        let machine = &instances.machine;
        let state = instances.member.as_ref().map(|member| &member.state);
        let has_runtime = if service.pod {
            // For an existing member, an unusual static pod path is reported as a separate
            // obstacle.
            machine.has_kubelet() && (state.is_some() || machine.unusual_pod_path().is_none())
        } else {
            machine.has_docker || !service.is_in_docker()
        };

        Self {
            running: instances.may_run(),
            data: files.data,
            program: files.program,
            unit: state.is_some_and(|state| state.supervisor.unit() == Some(service.unit())),
            has_runtime,
            member: instances.member.clone().map(EtcdService::new),
            directory: files.has_directory,
            has_only_other_files: files.has_only_other_files,
        }
    }

    pub fn data(&self) -> DataDirState {
        self.data.unwrap_or(DataDirState::Unreadable)
    }

    pub fn machine(&self) -> MachineState {
        MachineState::Reachable {
            running: self.running,
            data: self.data(),
        }
    }
}

/// Inspects `remote` at the paths of `service`, which may be from another host. Changes nothing.
pub async fn inspect_machine(
    remote: &RemoteHost,
    service: &EtcdService,
) -> Result<MachineInspection, OperationError> {
    let instances = read_instances(remote).await?;
    let files = MemberPaths::new(&instances, service).read(remote).await?;
    Ok(MachineInspection::new(&instances, service, files))
}

/// The paths at which a machine is inspected.
pub struct MemberPaths {
    pub data_dir: String,
    pub wal_dir: String,
    /// Empty if etcd is in an image, and its container doesn't run.
    pub program: String,
}

/// The content of a machine at its [`MemberPaths`]. [`MachineInspection`] explains the fields.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MemberFiles {
    data: Option<DataDirState>,
    program: Option<String>,
    has_directory: bool,
    has_only_other_files: bool,
}

impl MemberFiles {
    pub fn data(&self) -> DataDirState {
        self.data.unwrap_or(DataDirState::Unreadable)
    }
}

impl MemberPaths {
    pub fn new(instances: &EtcdInstances, service: &EtcdService) -> Self {
        let state = instances.member.as_ref().map(|member| &member.state);
        let in_container = state.filter(|state| state.config.image.is_some());
        let program = match in_container {
            Some(state) => state.program_on_host(),
            None => service.binary(),
        };
        Self {
            data_dir: service.data_dir().to_owned(),
            wal_dir: service.wal_dir(),
            program: program.unwrap_or_default(),
        }
    }

    pub async fn read(&self, remote: &RemoteHost) -> Result<MemberFiles, OperationError> {
        let script = format!(
            r#"d={}; w={}; p={}
[ -x "$p" ] && echo "program $("$p" --version 2>/dev/null | head -n 1)"
[ -d "$d" ] && echo directory
if [ -n "$(ls -A "$d/" 2>/dev/null | grep -vxE 'lost\+found|(member\.before|\.?restoring)-.*')$(ls -A "$w/" 2>/dev/null)" ]; then
  [ -e "$d/member" ] || [ -n "$(ls -A "$w/" 2>/dev/null)" ] || echo unrelated
  w=$(ls "$w"/*.wal 2>/dev/null | head -n 1)
  if [ -n "$w" ] && [ -d "$d/member" ]; then echo "log $(head -c {} "$w" | base64 | tr -d '\n')"; else echo other; fi
else echo empty; fi
exit 0"#,
            quote(&self.data_dir),
            quote(&self.wal_dir),
            quote(&self.program),
            wal::IDENTITY_BYTES
        );
        Ok(parse_files(&remote.script(&script).await?))
    }
}

/// Parses the output of the script in [`MemberPaths::read`].
fn parse_files(text: &str) -> MemberFiles {
    let mut files = MemberFiles::default();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("directory", _) => files.has_directory = true,
            ("unrelated", _) => files.has_only_other_files = true,
            ("program", version) => files.program = Some(version.to_owned()),
            ("empty", _) => files.data = Some(DataDirState::None),
            ("log", bytes) => {
                let identity = base64::engine::general_purpose::STANDARD
                    .decode(bytes)
                    .ok()
                    .and_then(|bytes| wal::identity(&bytes));
                files.data = Some(identity.map_or(DataDirState::Unreadable, DataDirState::Of));
            }
            ("other", _) => files.data = Some(DataDirState::Unreadable),
            _ => {}
        }
    }
    files
}

/// The observed state of an etcd member's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineState {
    Unreachable(OperationError),
    /// The machine presents an SSH host key that nobody has confirmed yet.
    NewKey,
    Reachable {
        /// True if an etcd process runs on the machine.
        running: bool,
        data: DataDirState,
    },
}

/// The content of etcd's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataDirState {
    /// No directory, or an empty one.
    None,
    /// The data of the member with this identity.
    Of(wal::WalIdentity),
    /// Files whose member can't be identified.
    Unreadable,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_inspection(text: &str) -> MachineInspection {
        let files = parse_files(text);
        MachineInspection {
            data: files.data,
            program: files.program,
            ..MachineInspection::default()
        }
    }

    #[test]
    fn looks_are_read() {
        let inspection = parse_inspection("program etcd Version: 3.4.23\nempty\n");
        assert_eq!(inspection.program.as_deref(), Some("etcd Version: 3.4.23"));
        assert_eq!(inspection.data(), DataDirState::None);
        assert_eq!(parse_inspection("other\n").data(), DataDirState::Unreadable);
        assert_eq!(
            parse_inspection("log AAAA\n").data(),
            DataDirState::Unreadable
        );
        assert_eq!(
            parse_inspection("").data(),
            DataDirState::Unreadable,
            "silence is not emptiness"
        );
    }
}
