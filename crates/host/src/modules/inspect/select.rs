//! `_processes`: finds processes by what the kernel knows of them, and may send them a signal.

use super::processes::read_parent;
use super::{file_name, list_directory, read_text};
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fs, io};

/// Which processes are meant. PID 1 never is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessSelector {
    Id(u32),
    /// This is their working directory.
    Directory(String),
    /// Their control group has this word. None do if that of PID 1 has it: then the machine itself is such a container.
    ControlGroup(String),
    /// They were started with this `NAME=value`.
    Variable(String),
    /// The first processes of `program` that see the content of the host's `file`, there or at `mounted_at`.
    Reader {
        program: String,
        file: String,
        mounted_at: String,
    },
    /// They run a program or library of the system that was replaced since.
    ReplacedCode,
    /// They belong to a pod that has mounted one of these files of the host, and the file was replaced since.
    ReplacedMount(Vec<String>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProcessSignal {
    Hup,
    Usr2,
    Term,
    Kill,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SelectedProcess {
    pub pid: u32,
    /// The system service in whose control group it is.
    pub unit: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct ProcessesArgs {
    pub selector: ProcessSelector,
    pub signal: Option<ProcessSignal>,
}

impl Module for ProcessesArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_processes",
        "Finds processes, and sends them a signal. Returns `processes`.",
        &[
            ArgSpec::new("selector", ArgKind::Raw, "Which processes.").required(),
            ArgSpec::new("signal", ArgKind::Raw, "Without one, they are only listed."),
        ],
    );

    fn run(mut self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        self.signal.take_if(|_| cx.check());
        let found = self
            .run_locally()
            .and_then(|found| Ok(serde_json::to_value(found)?));
        let found = found.map_err(|error| ModuleFailure::new(error.to_string()))?;
        Ok(ModuleOutcome::ok().with("processes", found))
    }
}

impl ProcessesArgs {
    /// # Errors
    /// The signal is not permitted. A process that has ended meanwhile is no error.
    pub fn run_locally(&self) -> io::Result<Vec<SelectedProcess>> {
        let found = select_processes(Path::new("/proc"), &self.selector);
        let signal = match self.signal {
            None => return Ok(found),
            Some(ProcessSignal::Hup) => Signal::HUP,
            Some(ProcessSignal::Usr2) => Signal::USR2,
            Some(ProcessSignal::Term) => Signal::TERM,
            Some(ProcessSignal::Kill) => Signal::KILL,
        };
        for pid in found
            .iter()
            .filter_map(|one| Pid::from_raw(one.pid.try_into().ok()?))
        {
            match kill_process(pid, signal) {
                Ok(()) | Err(Errno::SRCH) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(found)
    }
}

fn select_processes(proc: &Path, selector: &ProcessSelector) -> Vec<SelectedProcess> {
    let place = |pid: u32, name: &str| proc.join(format!("{pid}/{name}"));
    let read = |pid, name| {
        String::from_utf8_lossy(&fs::read(place(pid, name)).unwrap_or_default()).into_owned()
    };
    let is_in_group =
        |pid, word: &str| read(pid, "cgroup").contains(word) && !read(1, "cgroup").contains(word);
    let is_selected = |pid: u32| match selector {
        ProcessSelector::Id(id) => pid == *id,
        ProcessSelector::Directory(path) => {
            fs::read_link(place(pid, "cwd")).is_ok_and(|own| own == Path::new(path))
        }
        ProcessSelector::ControlGroup(word) => is_in_group(pid, word),
        ProcessSelector::Variable(pair) => read(pid, "environ").split('\0').any(|own| own == pair),
        ProcessSelector::Reader {
            program,
            file,
            mounted_at,
        } => {
            let is_called = |pid| read(pid, "comm").trim_end() == program;
            let seen = |path| read_text(place(pid, &format!("root{path}")));
            is_called(pid)
                && !read_parent(proc, pid).is_some_and(is_called)
                && read_text(file)
                    .is_some_and(|text| [seen(file), seen(mounted_at)].contains(&Some(text)))
        }
        ProcessSelector::ReplacedCode => read(pid, "maps").lines().any(is_replaced_code),
        ProcessSelector::ReplacedMount(files) => {
            let mounts = read(pid, "mountinfo");
            is_in_group(pid, "kubepods")
                && files
                    .iter()
                    .any(|file| mounts.contains(&format!("{file}//deleted ")))
        }
    };
    let entries = list_directory(proc);
    let pids = entries
        .iter()
        .filter_map(|entry| file_name(entry).parse().ok());
    pids.filter(|pid| *pid > 1 && is_selected(*pid))
        .map(|pid| SelectedProcess {
            pid,
            unit: find_service(&read(pid, "cgroup")),
        })
        .collect()
}

fn is_replaced_code(mapping: &str) -> bool {
    let system = [
        " /usr/", " /lib/", " /lib64/", " /bin/", " /sbin/", " /opt/",
    ];
    mapping.ends_with(" (deleted)")
        && mapping.contains(" r-xp ")
        && system.iter().any(|start| mapping.contains(start))
}

/// From systemd's own hierarchy, in cgroup v2 or v1.
fn find_service(control_groups: &str) -> Option<String> {
    let lines = control_groups.lines();
    let mut own = lines.filter(|line| line.starts_with("0::") || line.contains(":name=systemd:"));
    own.find_map(|line| {
        let mut parts = line.rsplit_once("/system.slice/")?.1.rsplit('/');
        let unit = parts.next().filter(|unit| unit.ends_with(".service"))?;
        parts
            .all(|part| part.ends_with(".slice"))
            .then(|| unit.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::ProcessSelector::*;
    use super::*;

    #[test]
    fn each_selector_finds_only_its_processes() {
        let proc = tempfile::tempdir().expect("a directory");
        let proc = proc.path();
        let write = |path: &str, text: &str| {
            let path = proc.join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, text).expect("written");
        };
        let pids =
            |selector| Vec::from_iter(select_processes(proc, &selector).iter().map(|one| one.pid));
        // A balancer, its worker process, and an ingress controller.
        for (pid, parent, settings) in [(2, 1, "ours"), (3, 2, "ours"), (4, 1, "theirs")] {
            write(&format!("{pid}/comm"), "nginx\n");
            write(
                &format!("{pid}/stat"),
                &format!("{pid} (nginx) S {parent} 0"),
            );
            write(&format!("{pid}/root/conf"), settings);
        }
        write("conf", "ours");
        let file = format!("{}/conf", proc.display());
        assert_eq!(
            pids(Reader {
                program: "nginx".into(),
                file,
                mounted_at: "/conf".into()
            }),
            [2]
        );

        write("2/environ", "A=12\0");
        write("3/environ", "B=1\0A=1\0");
        assert_eq!(pids(Variable("A=1".into())), [3]);

        std::os::unix::fs::symlink("/a", proc.join("4/cwd")).expect("linked");
        assert_eq!(pids(Directory("/a".into())), [4]);

        write(
            "2/maps",
            "0-1 r-xp 0 0:1 2  /memfd:jit (deleted)\n0-1 rw-s 0 0:1 2  /usr/a (deleted)\n",
        );
        write("3/maps", "0-1 r-xp 0 0:1 2  /usr/lib/libssl.so (deleted)\n");
        assert_eq!(pids(ReplacedCode), [3]);

        write("4/cgroup", "0::/kubepods/a\n");
        assert_eq!(pids(ControlGroup("kubepods".into())), [4]);
        write("1/cgroup", "0::/kubepods/b\n");
        assert!(pids(ControlGroup("kubepods".into())).is_empty() && pids(Id(1)).is_empty());
    }

    #[test]
    fn only_a_system_service_is_a_unit() {
        for (groups, unit) in [
            (
                "0::/system.slice/system-a.slice/a@1.service",
                Some("a@1.service"),
            ),
            (
                "2:cpu:/system.slice/b.service\n1:name=systemd:/system.slice/a.service",
                Some("a.service"),
            ),
            ("0::/system.slice/docker-1.scope/a.service", None),
            ("0::/user.slice/user@0.service", None),
        ] {
            assert_eq!(find_service(groups).as_deref(), unit);
        }
    }
}
