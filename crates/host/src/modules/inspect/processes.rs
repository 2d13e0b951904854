//! Processes that are called like one of the programs, from proc(5).

use super::{InspectedProcess, file_name, list_directory};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The kernel keeps so many bytes of a process's name.
const NAME_LENGTH: usize = 15;
/// USER_HZ, on every architecture that the agent is built for.
const TICKS: i64 = 100;
/// In bytes, of arguments and of variables. Any user can start a process with megabytes of them.
const LONGEST: usize = 32 << 10;
/// Of each user, so that nobody can push out the processes of another.
const MOST_PROCESSES: usize = 32;

/// Each with its own id followed by those of its ancestors, without PID 1.
pub(super) fn list_processes(
    proc: &Path,
    programs: &[String],
) -> Vec<(InspectedProcess, Vec<u32>)> {
    let mut found: Vec<(InspectedProcess, Vec<u32>)> = Vec::new();
    for directory in list_directory(proc) {
        let Some(process) = read_process(proc, &directory, programs) else {
            continue;
        };
        let is_alike = |other: &InspectedProcess| {
            (other.uid, other.has_host_network) == (process.uid, process.has_host_network)
        };
        if found.iter().filter(|(other, _)| is_alike(other)).count() < MOST_PROCESSES {
            let parent = |pid: &u32| read_parent(proc, *pid);
            let ancestors = std::iter::successors(Some(process.pid), parent);
            let ancestors = ancestors.take_while(|pid| *pid > 1).take(8).collect();
            found.push((process, ancestors));
        }
    }
    found
}

pub(super) fn read_parent(proc: &Path, pid: u32) -> Option<u32> {
    read_stat(proc, pid)?.get(1)?.parse().ok()
}

/// The fields behind the name, which may hold spaces and brackets: state, parent, …
fn read_stat(proc: &Path, pid: u32) -> Option<Vec<String>> {
    let stat = fs::read_to_string(proc.join(format!("{pid}/stat"))).ok()?;
    let fields = stat.rsplit_once(") ")?.1.split(' ');
    Some(fields.map(str::to_owned).collect())
}

fn read_process(proc: &Path, directory: &Path, programs: &[String]) -> Option<InspectedProcess> {
    let pid = file_name(directory).parse().ok()?;
    let name = fs::read_to_string(directory.join("comm")).ok()?;
    let is_called =
        |program: &&String| program.get(..NAME_LENGTH).unwrap_or(program) == name.trim_end();
    let program = programs.iter().find(is_called)?;
    let stat = read_stat(proc, pid).filter(|stat| stat[0] != "Z")?;
    let link = |name: &str| {
        let target = fs::read_link(directory.join(name)).unwrap_or_default();
        let target = target.to_string_lossy();
        target.trim_end_matches(" (deleted)").to_owned()
    };
    let words = |name: &str| {
        let mut bytes = fs::read(directory.join(name)).unwrap_or_default();
        bytes.truncate(LONGEST);
        let text = String::from_utf8_lossy(&bytes);
        Vec::from_iter(text.split_terminator('\0').map(str::to_owned))
    };
    let prefix = format!("{}_", program.to_uppercase());
    let variables = words("environ");
    let variables = variables.iter().filter(|pair| pair.starts_with(&prefix));
    let variables = variables.filter_map(|pair| pair.split_once('='));
    let system = fs::read_to_string(proc.join("stat")).ok()?;
    let booted = system.lines().find_map(|line| line.strip_prefix("btime "));
    let network = |directory: &Path| fs::read_link(directory.join("ns/net")).ok();
    Some(InspectedProcess {
        program: program.clone(),
        pid,
        uid: fs::metadata(directory).ok()?.uid(),
        executable: link("exe"),
        directory: link("cwd"),
        argv: words("cmdline"),
        environment: variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        started: booted?.parse::<i64>().ok()? + stat.get(19)?.parse::<i64>().ok()? / TICKS,
        has_host_network: network(directory) == network(&proc.join("1")),
        unit: None,
        container: None,
        restarts: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_read_with_its_ancestors_and_only_its_own_variables() {
        let proc = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = proc.path().join(path);
            fs::create_dir_all(path.parent().expect("a parent")).expect("made");
            fs::write(path, text).expect("written");
        };
        write("stat", "cpu 1\nbtime 1000\n");
        for (pid, name, state, parent) in
            [(5, "sh", "S", 1), (9, "etcd", "S", 5), (11, "etcd", "Z", 5)]
        {
            write(&format!("{pid}/comm"), &format!("{name}\n"));
            let stat = format!("{pid} (a) b) {state} {parent} {}700 0", "0 ".repeat(17));
            write(&format!("{pid}/stat"), &stat);
        }
        write("9/cmdline", "etcd\0--name\0a b\0");
        write(
            "9/environ",
            "ETCD_NAME=a\0TOKEN=secret\0ETCDCTL_PASSWORD=secret\0",
        );
        let found = list_processes(proc.path(), &["etcd".to_owned()]);
        let [(process, ancestors)] = &found[..] else {
            panic!("{found:?}");
        };
        assert_eq!((process.started, &ancestors[..]), (1007, &[9, 5][..]));
        assert_eq!(process.argv, ["etcd", "--name", "a b"]);
        assert_eq!(Vec::from_iter(process.environment.keys()), ["ETCD_NAME"]);
    }
}
