//! `selinux`: mode and policy of SELinux, now and at boot. The kernel says what is now (/sys/fs/selinux), a file what
//! will be. The parts that need SELinux are tested with files that stand for it.

use crate::files::{self, FileAttributes};
use crate::modules::replace_file;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec,
};
use serde::Deserialize;
use std::fs;
use std::path::Path;

#[derive(Deserialize)]
pub struct SelinuxArgs {
    state: String,
    policy: Option<String>,
    update_kernel_param: bool,
    configfile: String,
}

const KERNEL: &str = "/sys/fs/selinux";

impl Module for SelinuxArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "selinux",
        "Sets the SELinux mode and policy for boot, and immediately if the kernel allows it.",
        &[
            ArgSpec::new("state", ArgKind::Str, "The SELinux mode.")
                .choices(&["enforcing", "permissive", "disabled"])
                .required(),
            ArgSpec::new(
                "policy",
                ArgKind::Str,
                "The SELinux policy. Required unless state is disabled.",
            ),
            ArgSpec::new(
                "update_kernel_param",
                ArgKind::Bool,
                "Also set the kernel boot parameter selinux, with grubby.",
            )
            .default("no"),
            ArgSpec::new(
                "configfile",
                ArgKind::Path,
                "Path of the SELinux configuration file.",
            )
            .aliases(&["conf", "file"])
            .default("/etc/selinux/config"),
        ],
    )
    .rules(&[
        ArgRule::If("state", "enforcing", &["policy"]),
        ArgRule::If("state", "permissive", &["policy"]),
    ])
    .with_return_values(&[
        ReturnSpec::new("msg", "What was changed."),
        ReturnSpec::new("configfile", "Path of the SELinux configuration file."),
        ReturnSpec::new("policy", "The SELinux policy."),
        ReturnSpec::new("state", "The SELinux mode."),
        ReturnSpec::new(
            "reboot_required",
            "Whether the change needs a reboot to take effect.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let config = cx.expand(&self.configfile);
        let before = replace_file::read(&config)?.ok_or_else(|| {
            ModuleFailure::new(format!(
                "Unable to find file {}: SELinux isn't installed on this host",
                config.display()
            ))
            .words(format!("Unable to find file {}", config.display()))
        })?;
        let before = String::from_utf8_lossy(&before).into_owned();
        let now = SelinuxState::read(Path::new(KERNEL));
        let mut said = Vec::new();
        let mut reboot = false;
        let policy = self
            .policy
            .clone()
            .or_else(|| value(&before, "SELINUXTYPE"));
        let mut after = before.clone();
        if let Some(policy) = &self.policy
            && value(&before, "SELINUXTYPE").as_ref() != Some(policy)
        {
            said.push(format!(
                "SELinux policy configuration in '{}' changed to '{policy}'",
                config.display()
            ));
            after = with_setting(&after, "SELINUXTYPE", policy);
            reboot |= now != SelinuxState::Off;
        }
        let configured = value(&before, "SELINUX");
        if configured.as_deref() != Some(&self.state) {
            said.push(format!(
                "Config SELinux state changed from '{}' to '{}'",
                configured.as_deref().unwrap_or("None"),
                self.state
            ));
            after = with_setting(&after, "SELINUX", &self.state);
        }
        let set = match (now, self.state.as_str()) {
            (SelinuxState::Permissive, "enforcing") => Some("1"),
            (SelinuxState::Enforcing, "permissive") => Some("0"),
            (SelinuxState::Off, "enforcing" | "permissive") => {
                reboot = true;
                None
            }
            (SelinuxState::Enforcing, "disabled") => {
                reboot = true;
                Some("0")
            }
            (SelinuxState::Permissive, "disabled") => {
                reboot = true;
                None
            }
            _ => None,
        };
        if set.is_some() {
            said.push(format!(
                "SELinux state changed from '{}' to '{}'",
                now.name(),
                self.now_name()
            ));
        }
        let parameter = self.kernel_parameter(cx)?;
        if parameter {
            said.push("SELinux kernel parameter changed".to_owned());
            reboot = true;
        }
        if reboot && now == SelinuxState::Off && self.state != "disabled" {
            cx.warn("SELinux is disabled: it will be enabled at the next reboot, which may relabel all files");
        }
        let mut outcome = ModuleOutcome::changed(!said.is_empty())
            .msg(said.join(", "))
            .with("configfile", config.to_string_lossy())
            .with("policy", policy)
            .with("state", self.state.as_str())
            .with("reboot_required", reboot);
        if after != before && cx.diff() {
            outcome = outcome.diff(&config.to_string_lossy(), &before, &after);
        }
        if cx.check() {
            return Ok(outcome);
        }
        if after != before {
            files::write(&config, after.as_bytes(), FileAttributes::default()).map_err(
                |error| replace_file::write_failure(&config, after.len() as u64, true, &error),
            )?;
        }
        if let Some(set) = set {
            let file = Path::new(KERNEL).join("enforce");
            fs::write(&file, set)
                .map_err(|error| ModuleFailure::io("cannot write", &file, &error))?;
        }
        if parameter {
            self.grubby(cx)?
                .args([
                    "--args",
                    &format!("selinux={}", u8::from(self.state != "disabled")),
                ])
                .args(["--update-kernel", "ALL"])
                .run()?
                .check("unable to update the kernel parameters")?;
        }
        Ok(outcome)
    }
}

impl SelinuxArgs {
    /// What the mode is until the next start: it can't be turned off while it runs.
    fn now_name(&self) -> &str {
        if self.state == "disabled" {
            "permissive"
        } else {
            &self.state
        }
    }

    fn grubby<'c>(&self, cx: &'c ModuleContext) -> Result<crate::HostProcess<'c>, ModuleFailure> {
        let program = cx.find_program("grubby").ok_or_else(|| {
            ModuleFailure::new("'grubby' command not found on host: update_kernel_param needs it")
        })?;
        Ok(cx.process(program).system())
    }

    /// Whether a parameter of a kernel has to change.
    fn kernel_parameter(&self, cx: &ModuleContext) -> Result<bool, ModuleFailure> {
        if !self.update_kernel_param {
            return Ok(false);
        }
        let output = self
            .grubby(cx)?
            .args(["--info", "ALL"])
            .run()?
            .check("unable to read the kernel parameters")?;
        let wanted = format!("selinux={}", u8::from(self.state != "disabled"));
        let text = output.stdout_text();
        Ok(text
            .lines()
            .filter(|line| line.starts_with("args="))
            .any(|line| {
                let words = line.trim_start_matches("args=").trim_matches('"');
                let is = words.split(' ').rfind(|word| word.starts_with("selinux="));
                match is {
                    Some(is) => is != wanted,
                    None => self.state == "disabled",
                }
            }))
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum SelinuxState {
    Off,
    Permissive,
    Enforcing,
}

impl SelinuxState {
    fn read(kernel: &Path) -> Self {
        match fs::read_to_string(kernel.join("enforce"))
            .as_deref()
            .map(str::trim)
        {
            Ok("1") => Self::Enforcing,
            Ok(_) => Self::Permissive,
            Err(_) => Self::Off,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Off => "disabled",
            Self::Permissive => "permissive",
            Self::Enforcing => "enforcing",
        }
    }
}

/// The value that a line of the file gives.
fn value(text: &str, name: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let rest = line.strip_prefix(name)?.strip_prefix('=')?;
        Some(rest.trim().to_owned())
    })
}

/// The text with a value in the place of the old one, or at the end.
fn with_setting(text: &str, name: &str, value: &str) -> String {
    let mut found = false;
    let mut new: String = text
        .lines()
        .map(|line| {
            let is_it = line
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with('='));
            found |= is_it;
            if is_it {
                format!("{name}={value}\n")
            } else {
                format!("{line}\n")
            }
        })
        .collect();
    if !found {
        new.push_str(&format!("{name}={value}\n"));
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::modules::test::{check, run};
    use serde_json::json;

    #[test]
    fn what_counts_at_boot_is_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("config");
        let text = "# x\nSELINUX=permissive\nSELINUXTYPE=targeted\n";
        fs::write(&file, text).expect("written");
        let args =
            |state: &str, policy: &str| json!({"state": state, "policy": policy, "conf": file});
        let predicted = check("selinux", args("disabled", "mls"));
        assert!(
            predicted.changed
                && predicted.data["diff"]["after"] == "# x\nSELINUX=disabled\nSELINUXTYPE=mls\n"
        );
        assert_eq!(fs::read_to_string(&file).expect("there"), text);
        assert!(run("selinux", args("disabled", "mls")).changed);
        assert!(!run("selinux", args("disabled", "mls")).changed);
        assert!(run("selinux", json!({"state": "enforcing", "conf": file})).failed);
        fs::write(dir.path().join("enforce"), "1").expect("written");
        assert_eq!(SelinuxState::read(dir.path()), SelinuxState::Enforcing);
        assert_eq!(SelinuxState::read(Path::new("/no/such")), SelinuxState::Off);
    }
}
