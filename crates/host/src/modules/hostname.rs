//! `hostname`: the name of the host, now and at boot.

use crate::files::{self, FileAttributes};
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;
use serde_json::json;
use std::path::Path;

#[derive(Deserialize)]
pub struct HostnameArgs {
    name: String,
    #[serde(rename = "use")]
    strategy: Option<String>,
}

/// Where a distribution keeps the name for the next start.
#[derive(Clone, Copy, PartialEq)]
enum HostnameStorage {
    /// hostnamectl sets both at once.
    Systemd,
    /// The file holds the name alone.
    File(&'static str),
    /// A line `NAME=value` of the file; the value in quotes or not.
    Line(&'static str, &'static str, bool),
}

impl Module for HostnameArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "hostname",
        "Sets the hostname. Uses hostnamectl with systemd, otherwise hostname and the distribution's hostname file.",
        &[
            ArgSpec::new("name", ArgKind::Str, "The hostname.").required(),
            ArgSpec::new(
                "use",
                ArgKind::Str,
                "The method, detected by default. debian, systemd and generic: hostnamectl; alpine: /etc/hostname; openrc: /etc/conf.d/hostname; redhat: /etc/sysconfig/network; sles: /etc/HOSTNAME.",
            )
            .choices(&[
                "alpine", "debian", "generic", "openrc", "redhat", "sles", "systemd",
            ]),
        ],
    )
    .with_return_values(&[
        ReturnSpec::new("name", "The hostname."),
        ReturnSpec::new("ansible_facts", "The updated hostname facts."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let name = self.name.trim();
        if name.is_empty() || name.len() > 253 || name.contains(char::is_whitespace) {
            return Err(ModuleFailure::new(format!(
                "{:?} is not a valid hostname",
                self.name
            )));
        }
        let keep = match self.strategy.as_deref() {
            Some("alpine") => HostnameStorage::File("/etc/hostname"),
            Some("sles") => HostnameStorage::File("/etc/HOSTNAME"),
            Some("openrc") => HostnameStorage::Line("/etc/conf.d/hostname", "hostname", true),
            Some("redhat") => HostnameStorage::Line("/etc/sysconfig/network", "HOSTNAME", false),
            None if !Path::new("/run/systemd/system").is_dir() => {
                HostnameStorage::File("/etc/hostname")
            }
            _ => HostnameStorage::Systemd,
        };
        let at_boot = keep.read();
        // As in Ansible a file that is asked for by name is all that counts.
        let by_file = self.strategy.is_some() && keep != HostnameStorage::Systemd;
        let now = if by_file {
            at_boot.clone()
        } else {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        };
        let changed = now != name || at_boot != name;
        if changed && !cx.check() {
            let alpine = self.strategy.as_deref() == Some("alpine");
            keep.set(
                cx,
                name,
                now != name && (!by_file || alpine),
                at_boot != name,
            )?;
        }
        let before = if now == name { &at_boot } else { &now };
        let (short, domain) = name.split_once('.').unwrap_or((name, ""));
        let mut outcome = ModuleOutcome::changed(changed).with("name", name).with(
            "ansible_facts",
            json!({
                "ansible_hostname": short, "ansible_nodename": name,
                "ansible_fqdn": name, "ansible_domain": domain,
            }),
        );
        if changed && cx.diff() {
            let line = |name: &str| format!("hostname = {name}\n");
            outcome = outcome.with("diff", json!({"before": line(before), "after": line(name)}));
        }
        Ok(outcome)
    }
}

impl HostnameStorage {
    /// The name for the next start; empty when none is kept.
    fn read(self) -> String {
        let file = match self {
            Self::Systemd => "/etc/hostname",
            Self::File(file) | Self::Line(file, ..) => file,
        };
        let text = std::fs::read_to_string(file).unwrap_or_default();
        match self {
            Self::Line(_, key, _) => text
                .lines()
                .find_map(|line| line.trim().strip_prefix(key)?.strip_prefix('='))
                .map(|value| value.trim().trim_matches('"').to_owned())
                .unwrap_or_default(),
            _ => text.trim().to_owned(),
        }
    }

    fn set(
        self,
        cx: &ModuleContext,
        name: &str,
        now: bool,
        at_boot: bool,
    ) -> Result<(), ModuleFailure> {
        if self == Self::Systemd {
            cx.process("hostnamectl")
                .args(["set-hostname", name])
                .system()
                .run()?
                .check("cannot set the hostname")
                .map_err(command_failure)?;
            return Ok(());
        }
        if now {
            cx.process("hostname")
                .arg(name)
                .system()
                .run()?
                .check("cannot set the hostname")
                .map_err(command_failure)?;
        }
        if at_boot { self.write(name) } else { Ok(()) }
    }

    fn write(self, name: &str) -> Result<(), ModuleFailure> {
        let (file, text) = match self {
            Self::Systemd => return Ok(()),
            Self::File(file) => (file, format!("{name}\n")),
            Self::Line(file, key, quoted) => {
                let old = std::fs::read_to_string(file).unwrap_or_default();
                let line = if quoted {
                    format!("{key}=\"{name}\"")
                } else {
                    format!("{key}={name}")
                };
                (file, with_line(&old, key, &line))
            }
        };
        let path = Path::new(file);
        let attributes = FileAttributes::for_new_file(path, 0o644);
        files::write(path, text.as_bytes(), attributes).map_err(|error| {
            ModuleFailure::io("cannot write", path, &error)
                .os_words(|cause| format!("failed to update hostname: {}", cause.at_text(path)))
        })
    }
}

/// Adds what Ansible says of a program that doesn't set the name.
fn command_failure(failure: ModuleFailure) -> ModuleFailure {
    let rc = failure.data.get("rc").cloned().unwrap_or_default();
    failure.stderr_words(|said| format!("Command failed rc={rc}, out=, err={said}"))
}

/// The text with the line in the place of the one of its key, or at the end.
fn with_line(text: &str, key: &str, line: &str) -> String {
    let mut found = false;
    let mut new: String = text
        .lines()
        .map(|old| {
            let is_it = old
                .trim()
                .strip_prefix(key)
                .is_some_and(|rest| rest.starts_with('='));
            found |= is_it;
            format!("{}\n", if is_it { line } else { old })
        })
        .collect();
    if !found {
        new.push_str(&format!("{line}\n"));
    }
    new
}

#[cfg(test)]
mod tests {
    use crate::modules::test::{check, run};
    use serde_json::json;

    #[test]
    fn check_mode_tells_and_nonsense_is_refused() {
        let predicted = check("hostname", json!({"name": "other.example.org"}));
        assert!(
            predicted.changed
                && predicted.data["diff"]["after"] == "hostname = other.example.org\n",
            "{predicted:?}"
        );
        assert_eq!(
            predicted.data["ansible_facts"]["ansible_domain"],
            "example.org"
        );
        assert!(run("hostname", json!({"name": "a b"})).failed);
        assert!(run("hostname", json!({"name": "a", "use": "macos"})).failed);
    }
}
