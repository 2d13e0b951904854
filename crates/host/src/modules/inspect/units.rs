//! Services that may start one of the programs. Only root writes the directories that are read here; transient units don't count.

use super::{InspectedUnit, file_name, list_directory, read_text};
use crate::{ModuleContext, ModuleFailure};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const DIRECTORIES: [&str; 6] = [
    "/etc/systemd/system",
    // Instances of templates have only their link.
    "/etc/systemd/system/multi-user.target.wants",
    "/run/systemd/system",
    "/usr/local/lib/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];

pub(super) fn list_units(
    cx: &ModuleContext,
    programs: &[String],
) -> Result<Vec<InspectedUnit>, ModuleFailure> {
    let (mut seen, mut names) = (BTreeSet::new(), Vec::new());
    for path in DIRECTORIES.iter().flat_map(list_directory) {
        let name = file_name(&path);
        let is_service = name.ends_with(".service") && !name.ends_with("@.service");
        if !is_service || !seen.insert(name.to_owned()) {
            continue;
        }
        if programs.iter().any(|program| name.contains(program))
            || read_text(&path).is_some_and(|text| mentions_program(&text, programs))
        {
            names.push(name.to_owned());
        }
    }
    if names.is_empty() || !Path::new("/run/systemd/system").is_dir() {
        return Ok(Vec::new());
    }
    let properties = "Id,FragmentPath,DropInPaths,UnitFileState,ActiveState,MainPID,NRestarts";
    let show = cx
        .process("systemctl")
        .args(["show", "-p", properties, "--"]);
    let output = show.args(names).run()?.check("systemctl show")?;
    Ok(parse_units(&output.stdout_text()))
}

fn mentions_program(unit: &str, programs: &[String]) -> bool {
    let lines = unit.lines().filter(|line| line.starts_with("ExecStart="));
    let mut words = lines.flat_map(|line| line.split([' ', '"', '\'', '=']));
    words.any(|word| {
        programs
            .iter()
            .any(|name| file_name(Path::new(word)) == name)
    })
}

fn parse_units(output: &str) -> Vec<InspectedUnit> {
    let mut units: Vec<InspectedUnit> = Vec::new();
    for block in output.split("\n\n") {
        let values: BTreeMap<&str, &str> =
            block.lines().filter_map(|l| l.split_once('=')).collect();
        let value = |name: &str| values.get(name).copied().unwrap_or_default();
        // An alias shows its unit once more.
        if value("FragmentPath").is_empty() || units.iter().any(|unit| unit.name == value("Id")) {
            continue;
        }
        let drop_ins = value("DropInPaths").split_whitespace();
        let paths = [value("FragmentPath")].into_iter().chain(drop_ins);
        units.push(InspectedUnit {
            name: value("Id").to_owned(),
            paths: paths.map(str::to_owned).collect(),
            is_enabled: value("UnitFileState").starts_with("enabled"),
            is_active: !matches!(value("ActiveState"), "inactive" | "failed"),
            main_pid: value("MainPID").parse().unwrap_or_default(),
            restarts: value("NRestarts").parse().ok(),
        });
    }
    units
}

/// The unit's own files, and those that the controller would ask for next.
pub(super) fn read_unit_files(unit: &InspectedUnit, files: &mut BTreeMap<String, Option<String>>) {
    for path in &unit.paths {
        let text = read_text(path);
        for line in text.iter().flat_map(|text| text.lines()) {
            if let Some((key, value)) = line.split_once('=')
                && matches!(key.trim(), "EnvironmentFile" | "ExecStart")
                && let Some(word) = value.split_whitespace().next()
            {
                let named = word.trim_start_matches(['-', '@', ':', '+', '!']);
                files.insert(named.to_owned(), read_text(named));
            }
        }
        files.insert(path.clone(), text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aliases_and_units_without_a_file_are_left_out() {
        let etcd = "MainPID=7\nId=etcd.service\nActiveState=activating\nFragmentPath=/lib/e.service\n\
                    DropInPaths=/etc/a.conf /etc/b.conf\nUnitFileState=enabled\n";
        let units = parse_units(&format!("{etcd}\n{etcd}\nId=gone.service\nFragmentPath=\n"));
        assert_eq!(units.len(), 1);
        assert_eq!(
            units[0].paths,
            ["/lib/e.service", "/etc/a.conf", "/etc/b.conf"]
        );
        assert!(units[0].is_active && units[0].is_enabled && units[0].main_pid == 7);
    }
}
