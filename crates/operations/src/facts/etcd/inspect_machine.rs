//! The machine of a member: what runs and lies there now.

use crate::engine::StepFailure;
use crate::facts::etcd::etcd_service::{EtcdService, read_instances};
use base64::Engine as _;
use kopsrun_cluster::{RemoteHost, etcd::wal, quote};

/// What one look at a machine gives.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineInspection {
    pub running: bool,
    pub data: Option<DataDirState>,
    /// First line of `etcd --version`, when the program is there; of a container, while it runs.
    pub program: Option<String>,
    /// The service's unit file is there.
    pub unit: bool,
    /// A kubelet is there for a static pod, or Docker for a container.
    pub has_runtime: bool,
    /// The host's own etcd.
    pub(crate) member: Option<EtcdService>,
    /// The data directory is there, empty or not.
    pub directory: bool,
    /// It has no member's data, but something else, such as the `fixtures` of `--peer-auto-tls`.
    pub has_only_other_files: bool,
}

impl MachineInspection {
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

/// Looks at the places that `service` has, which may be another host's. Changes nothing.
pub(crate) async fn inspect_machine(
    remote: &RemoteHost,
    service: &EtcdService,
) -> Result<MachineInspection, StepFailure> {
    let instances = read_instances(remote).await?;
    let own = instances.member.as_ref().map(|member| &member.state);
    let in_container = own.filter(|own| own.config.image.is_some());
    let program = match in_container {
        Some(own) => own.program_on_host(),
        None => service.binary(),
    };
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
        quote(service.data_dir()),
        quote(&service.wal_dir()),
        quote(&program.unwrap_or_default()),
        wal::ENOUGH
    );
    let machine = &instances.machine;
    Ok(MachineInspection {
        running: instances.may_run(),
        unit: own.is_some_and(|own| own.supervisor.unit() == Some(service.unit())),
        has_runtime: if service.pod {
            // For a member that is there, another directory is an obstacle with its own words.
            machine.has_kubelet() && (own.is_some() || machine.unusual_pod_path().is_none())
        } else {
            machine.has_docker || !service.is_in_docker()
        },
        member: instances.member.clone().map(EtcdService::new),
        ..read(&remote.script(&script).await?)
    })
}

fn read(text: &str) -> MachineInspection {
    let mut look = MachineInspection::default();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("directory", _) => look.directory = true,
            ("unrelated", _) => look.has_only_other_files = true,
            ("program", version) => look.program = Some(version.to_owned()),
            ("empty", _) => look.data = Some(DataDirState::None),
            ("log", bytes) => {
                let identity = base64::engine::general_purpose::STANDARD
                    .decode(bytes)
                    .ok()
                    .and_then(|bytes| wal::identity(&bytes));
                look.data = Some(identity.map_or(DataDirState::Unreadable, DataDirState::Of));
            }
            ("other", _) => look.data = Some(DataDirState::Unreadable),
            _ => {}
        }
    }
    look
}

/// What is known of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineState {
    Unreachable(StepFailure),
    /// It shows a host key that nobody has confirmed yet.
    NewKey,
    Reachable {
        /// An etcd process runs there.
        running: bool,
        data: DataDirState,
    },
}

/// What lies in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataDirState {
    /// No directory, or an empty one.
    None,
    /// Written by this member.
    Of(wal::WalIdentity),
    /// Something, and its owner is unknown.
    Unreadable,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_are_read() {
        let look = read("program etcd Version: 3.4.23\nempty\n");
        assert_eq!(look.program.as_deref(), Some("etcd Version: 3.4.23"));
        assert_eq!(look.data(), DataDirState::None);
        assert_eq!(read("other\n").data(), DataDirState::Unreadable);
        assert_eq!(read("log AAAA\n").data(), DataDirState::Unreadable);
        assert_eq!(
            read("").data(),
            DataDirState::Unreadable,
            "silence is not emptiness"
        );
    }
}
