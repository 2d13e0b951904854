//! The machine of a member: what runs and lies there now.

use super::facts::{DataDirState, MachineState};
use base64::Engine as _;
use kopsrun_cluster::{RemoteHost, RemoteHostError, etcd::wal, quote};

/// What one look at a machine gives.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineInspection {
    pub running: bool,
    pub data: Option<DataDirState>,
    /// First line of `etcd --version`, when the program is there; without a path, that of the etcd that runs.
    pub program: Option<String>,
    /// The service's unit file is there.
    pub unit: bool,
    /// A kubelet is there, which runs static pods.
    pub kubelet: bool,
    /// The data directory is there, empty or not.
    pub directory: bool,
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

/// Looks and changes nothing.
pub async fn inspect_machine(
    remote: &RemoteHost,
    data_dir: &str,
    program: &str,
) -> Result<MachineInspection, RemoteHostError> {
    let script = format!(
        r#"d={}; p={}
case $(systemctl is-active etcd.service 2>/dev/null) in active|activating|reloading|deactivating) echo running;; esac
for c in /proc/[0-9]*; do n=; read -r n 2>/dev/null <"$c/comm"
  if [ "$n" = etcd ]; then echo running; [ -n "$p" ] || p=$c/root$(readlink "$c/exe"); break; fi
done
systemctl cat etcd.service >/dev/null 2>&1 && echo unit
systemctl cat kubelet.service >/dev/null 2>&1 && echo kubelet
[ -x "$p" ] && echo "program $("$p" --version 2>/dev/null | head -n 1)"
[ -d "$d" ] && echo directory
if [ -d "$d" ] && [ -n "$(ls -A "$d" | grep -vxE 'lost\+found|(member\.before|\.?restoring)-.*')" ]; then
  w=$(ls "$d"/member/wal/*.wal 2>/dev/null | head -n 1)
  if [ -n "$w" ]; then echo "log $(head -c {} "$w" | base64 | tr -d '\n')"; else echo other; fi
else echo empty; fi
exit 0"#,
        quote(data_dir),
        quote(program),
        wal::ENOUGH
    );
    remote.script(&script).await.map(|text| read(&text))
}

fn read(text: &str) -> MachineInspection {
    let mut look = MachineInspection::default();
    for line in text.lines().map(str::trim) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("running", _) => look.running = true,
            ("unit", _) => look.unit = true,
            ("kubelet", _) => look.kubelet = true,
            ("directory", _) => look.directory = true,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_are_read() {
        let look = read("running\nunit\nprogram etcd Version: 3.4.23\nempty\n");
        assert!(look.running && look.unit);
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
