//! `timezone`: the time zone of the host, and what its hardware clock shows.

use crate::files::{self, FileAttributes};
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, json};
use std::fs;
use std::path::Path;

#[derive(Deserialize)]
pub struct TimezoneArgs {
    name: Option<String>,
    hwclock: Option<String>,
}

const ZONES: &str = "/usr/share/zoneinfo";
const LOCALTIME: &str = "/etc/localtime";
const NAME_FILE: &str = "/etc/timezone";
const ADJTIME: &str = "/etc/adjtime";

impl Module for TimezoneArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "timezone",
        "Sets the time zone. Uses timedatectl with systemd, otherwise /etc/localtime and /etc/timezone.",
        &[
            ArgSpec::new("name", ArgKind::Str, "The time zone, such as Europe/Berlin or Etc/UTC."),
            ArgSpec::new("hwclock", ArgKind::Str, "Whether the hardware clock uses UTC or local time.")
                .aliases(&["rtc"])
                .choices(&["local", "UTC"]),
        ],
    )
    .rules(&[ArgRule::OneOf(&["hwclock", "name"])])
    .with_return_values(&[ReturnSpec::new(
        "diff",
        "The requested settings, before and after.",
    )]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let (mut before, mut after) = (Map::new(), Map::new());
        if let Some(name) = &self.name {
            check_zone(name)?;
            before.insert("name".to_owned(), zone().into());
            after.insert("name".to_owned(), name.as_str().into());
        }
        if let Some(clock) = &self.hwclock {
            before.insert("hwclock".to_owned(), clock_now().into());
            after.insert("hwclock".to_owned(), clock.as_str().into());
        }
        let differs = |key: &str| before.get(key) != after.get(key);
        let (zone_differs, clock_differs) = (differs("name"), differs("hwclock"));
        if !cx.check() {
            let systemd = Path::new("/run/systemd/system").is_dir()
                && cx.find_program("timedatectl").is_some();
            if let Some(name) = self.name.as_deref().filter(|_| zone_differs) {
                set_zone(cx, name, systemd)?;
            }
            if let Some(clock) = self.hwclock.as_deref().filter(|_| clock_differs) {
                set_clock(cx, clock, systemd)?;
            }
        }
        Ok(ModuleOutcome::changed(zone_differs || clock_differs)
            .with("diff", json!({"before": before, "after": after})))
    }
}

fn check_zone(name: &str) -> Result<(), ModuleFailure> {
    let plain = !name.is_empty() && !name.split('/').any(|part| part.is_empty() || part == "..");
    if plain && Path::new(ZONES).join(name).is_file() {
        return Ok(());
    }
    Err(ModuleFailure::new(format!(
        "given timezone {name:?} is not available: there is no file {ZONES}/{name} on this host (the package tzdata provides the zones)"
    )).words(format!("Error message:\ngiven timezone \"{name}\" is not available")))
}

/// The zone that /etc/localtime leads to; of a copy, what /etc/timezone says. `n/a` when neither tells.
fn zone() -> String {
    let target = fs::read_link(LOCALTIME).ok();
    let by_link = target.as_ref().and_then(|target| {
        let text = target.to_string_lossy();
        text.split_once("zoneinfo/")
            .map(|(_, zone)| zone.to_owned())
    });
    by_link
        .or_else(|| {
            fs::read_to_string(NAME_FILE)
                .ok()
                .map(|text| text.trim().to_owned())
        })
        .unwrap_or_else(|| "n/a".to_owned())
}

/// The third line of /etc/adjtime (hwclock(8)); without one the clock shows UTC.
fn clock_now() -> &'static str {
    let text = fs::read_to_string(ADJTIME).unwrap_or_default();
    if text
        .lines()
        .nth(2)
        .is_some_and(|line| line.trim() == "LOCAL")
    {
        "local"
    } else {
        "UTC"
    }
}

fn set_zone(cx: &ModuleContext, name: &str, systemd: bool) -> Result<(), ModuleFailure> {
    if systemd {
        cx.process("timedatectl")
            .args(["set-timezone", name])
            .system()
            .run()?
            .check("cannot set the time zone")?;
        return Ok(());
    }
    let link = Path::new(LOCALTIME);
    files::symlink(&Path::new(ZONES).join(name), link)
        .map_err(|error| ModuleFailure::io("cannot create the link", link, &error))?;
    // Debian has the name in a file as well.
    if Path::new(NAME_FILE).exists() || Path::new("/etc/debian_version").exists() {
        put(Path::new(NAME_FILE), &format!("{name}\n"))?;
    }
    Ok(())
}

fn set_clock(cx: &ModuleContext, clock: &str, systemd: bool) -> Result<(), ModuleFailure> {
    if systemd {
        cx.process("timedatectl")
            .args(["set-local-rtc", if clock == "local" { "yes" } else { "no" }])
            .system()
            .run()?
            .check("cannot set the hardware clock mode")?;
        return Ok(());
    }
    let option = if clock == "local" {
        "--localtime"
    } else {
        "--utc"
    };
    cx.process("hwclock")
        .args(["--systohc", option])
        .system()
        .run()?
        .check("cannot set the hardware clock mode")?;
    Ok(())
}

fn put(path: &Path, text: &str) -> Result<(), ModuleFailure> {
    let attributes = FileAttributes::for_new_file(path, 0o644);
    files::write(path, text.as_bytes(), attributes)
        .map_err(|error| ModuleFailure::io("cannot write", path, &error))
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, run};
    use serde_json::json;

    #[test]
    fn nonsense_is_refused_and_check_mode_tells() {
        assert!(run("timezone", json!({})).failed);
        assert!(run("timezone", json!({"name": "../etc/passwd"})).failed);
        let is = super::zone();
        let predicted = check("timezone", json!({"name": is}));
        assert!(predicted.failed || !predicted.changed, "{predicted:?}");
    }
}
