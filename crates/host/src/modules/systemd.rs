//! `systemd`, `systemd_service` and `service`: units of systemd.

use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput, ReturnSpec,
};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::path::Path;

/// States of the unit file with which `systemctl is-enabled` is content.
const ENABLED: &[&str] = &[
    "enabled",
    "enabled-runtime",
    "static",
    "alias",
    "indirect",
    "generated",
];

const STATES: &[&str] = &["started", "stopped", "restarted", "reloaded"];
const STATE: ArgSpec =
    ArgSpec::new("state", ArgKind::Str, "The desired state of the unit.").choices(STATES);
const ENABLED_ARG: ArgSpec = ArgSpec::new("enabled", ArgKind::Bool, "Start at boot.");

/// What `service` of Ansible passes to `systemd_service` unchanged.
const ONLY_SYSTEMD: [ArgSpec; 6] = [
    ArgSpec::new("masked", ArgKind::Bool, "Mask the unit, so that it cannot be started."),
    ArgSpec::new(
        "daemon_reload",
        ArgKind::Bool,
        "Reload the unit files first (daemon-reload).",
    )
    .aliases(&["daemon-reload"])
    .default("no"),
    ArgSpec::new(
        "daemon_reexec",
        ArgKind::Bool,
        "Re-execute systemd first (daemon-reexec).",
    )
    .aliases(&["daemon-reexec"])
    .default("no"),
    ArgSpec::new("no_block", ArgKind::Bool, "Do not wait for the operation to finish.").default("no"),
    ArgSpec::new("force", ArgKind::Bool, "Replace conflicting symbolic links."),
    ArgSpec::new(
        "scope",
        ArgKind::Str,
        "system: the system manager. user: the manager of the user who runs the task. global: the unit files of all users.",
    )
    .choices(&["system", "user", "global"])
        .default("system"),
];

#[derive(Deserialize)]
pub struct SystemdArgs {
    name: Option<String>,
    state: Option<String>,
    enabled: Option<bool>,
    masked: Option<bool>,
    daemon_reload: bool,
    daemon_reexec: bool,
    no_block: bool,
    force: Option<bool>,
    scope: SystemdScope,
}

/// Whose systemd is meant.
#[derive(Deserialize, Clone, Copy, PartialEq)]
#[serde(rename_all = "lowercase")]
enum SystemdScope {
    System,
    /// That of the user as whom the task runs.
    User,
    /// Unit files of all users; nothing can be started there.
    Global,
}

impl Module for SystemdArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "systemd_service",
        "Starts, stops, enables and masks systemd units.",
        &join::<3, 6, 9>(
            [
                ArgSpec::new(
                    "name",
                    ArgKind::Str,
                    "Name of the unit. Without a suffix, .service is assumed.",
                )
                .aliases(&["service", "unit"]),
                STATE,
                ENABLED_ARG,
            ],
            ONLY_SYSTEMD,
        ),
    )
    .aliases(&["systemd"])
    .rules(&[ArgRule::OneOf(&["name", "daemon_reload", "daemon_reexec"])])
    .with_return_values(&[
        ReturnSpec::new("status", "The unit's properties, from systemctl show."),
        ReturnSpec::new("name, state, enabled", "The values of these arguments."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let systemctl = SystemctlCommand::new(cx, self.scope)?;
        if self.daemon_reexec && !cx.check() {
            systemctl
                .call(&["daemon-reexec"])?
                .check("cannot re-execute systemd")
                .map_err(|failure| daemon_failure(failure, "daemon-reexec"))?;
        }
        if self.daemon_reload && !cx.check() {
            systemctl
                .call(&["daemon-reload"])?
                .check("cannot reload the unit files")
                .map_err(|failure| daemon_failure(failure, "daemon-reload"))?;
        }
        let Some(name) = &self.name else {
            return Ok(ModuleOutcome::ok()
                .with("name", Value::Null)
                .with("status", Map::new()));
        };
        let asks = self.state.is_some() || self.enabled.is_some() || self.masked.is_some();
        let status = systemctl.show(name)?;
        if asks && status.get("LoadState").map(String::as_str) == Some("not-found") {
            return Err(ModuleFailure::new(format!(
                "Could not find the requested service {name}: host"
            ))
            .with("name", name.clone()));
        }
        let mut changed = self.mask(&systemctl, name, &status)?;
        changed |= self.enable(&systemctl, name, &status)?;
        changed |= self.start(&systemctl, name, &status)?;
        let mut outcome = ModuleOutcome::changed(changed)
            .with("name", name.clone())
            .with(
                "status",
                status
                    .into_iter()
                    .map(|(key, value)| (key, value.into()))
                    .collect::<Map<_, _>>(),
            );
        if let Some(enabled) = self.enabled {
            outcome = outcome.with("enabled", enabled);
        }
        if let Some(state) = &self.state {
            // Ansible names the state that a unit is in, not the verb.
            let state = if state == "stopped" {
                "stopped"
            } else {
                "started"
            };
            outcome = outcome.with("state", state);
        }
        Ok(outcome)
    }
}

/// Adds what Ansible says when systemd doesn't take a command about itself.
fn daemon_failure(failure: ModuleFailure, verb: &str) -> ModuleFailure {
    let rc = failure.data.get("rc").cloned().unwrap_or_default();
    failure.stderr_words(|said| format!("failure {rc} during {verb}: {said}"))
}

type UnitStatus = std::collections::BTreeMap<String, String>;

impl SystemdArgs {
    fn mask(
        &self,
        systemctl: &SystemctlCommand,
        name: &str,
        status: &UnitStatus,
    ) -> Result<bool, ModuleFailure> {
        let is = status
            .get("LoadState")
            .is_some_and(|state| state == "masked")
            || status
                .get("UnitFileState")
                .is_some_and(|state| state.starts_with("masked"));
        match self.masked {
            Some(wanted) if wanted != is => {
                systemctl.change(
                    if wanted { "mask" } else { "unmask" },
                    self.options(false),
                    name,
                )?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn enable(
        &self,
        systemctl: &SystemctlCommand,
        name: &str,
        status: &UnitStatus,
    ) -> Result<bool, ModuleFailure> {
        let is = status
            .get("UnitFileState")
            .is_some_and(|state| ENABLED.contains(&state.as_str()));
        match self.enabled {
            Some(wanted) if wanted != is => {
                systemctl.change(
                    if wanted { "enable" } else { "disable" },
                    self.options(false),
                    name,
                )?;
                Ok(true)
            }
            _ => Ok(false),
        }
    }

    fn start(
        &self,
        systemctl: &SystemctlCommand,
        name: &str,
        status: &UnitStatus,
    ) -> Result<bool, ModuleFailure> {
        let active = status.get("ActiveState").map_or("", String::as_str);
        let running = matches!(active, "active" | "activating" | "reloading");
        let verb = match self.state.as_deref() {
            Some("started") if !running => "start",
            Some("stopped") if running || active == "deactivating" => "stop",
            Some("reloaded") if running => "reload",
            Some("restarted") if running => "restart",
            Some("reloaded" | "restarted") => "start",
            _ => return Ok(false),
        };
        systemctl.change(verb, self.options(true), name)?;
        Ok(true)
    }

    fn options(&self, job: bool) -> Vec<&'static str> {
        let mut options = Vec::new();
        if job && self.no_block {
            options.push("--no-block");
        }
        if !job && self.force == Some(true) {
            options.push("--force");
        }
        options
    }
}

struct SystemctlCommand<'a> {
    cx: &'a ModuleContext,
    scope: SystemdScope,
}

impl<'a> SystemctlCommand<'a> {
    fn new(cx: &'a ModuleContext, scope: SystemdScope) -> Result<Self, ModuleFailure> {
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(ModuleFailure::new(
                "systemd doesn't run on this host, and other init systems aren't supported",
            ));
        }
        Ok(Self { cx, scope })
    }

    fn call(&self, arguments: &[&str]) -> Result<ProcessOutput, ModuleFailure> {
        let process = self.cx.process("systemctl").system();
        let process = match self.scope {
            SystemdScope::System => process,
            SystemdScope::Global => process.arg("--global"),
            SystemdScope::User if self.cx.environment().contains_key("XDG_RUNTIME_DIR") => {
                process.arg("--user")
            }
            SystemdScope::User => {
                let uid = rustix::process::geteuid().as_raw();
                process
                    .arg("--user")
                    .env("XDG_RUNTIME_DIR", format!("/run/user/{uid}"))
            }
        };
        process.args(arguments).run()
    }

    fn show(&self, name: &str) -> Result<UnitStatus, ModuleFailure> {
        let output = self
            .call(&["show", "--no-pager", "--", name])?
            .check("cannot get the state of the unit")?;
        Ok(parse_properties(&output.stdout_text()))
    }

    /// Changes something, except in check mode.
    fn change(&self, verb: &str, options: Vec<&str>, name: &str) -> Result<(), ModuleFailure> {
        if self.cx.check() {
            return Ok(());
        }
        let mut arguments = vec![verb];
        arguments.extend(options);
        arguments.extend(["--", name]);
        let what = format!("Unable to {verb} service {name}");
        self.call(&arguments)?
            .check(&what)
            .map(drop)
            .map_err(|failure| self.explain(failure, verb, name))
    }

    /// Adds the last words of a unit that didn't start: systemctl only says that they exist.
    fn explain(&self, failure: ModuleFailure, verb: &str, name: &str) -> ModuleFailure {
        if !matches!(verb, "start" | "restart" | "reload") {
            return failure;
        }
        let log = self
            .cx
            .process("journalctl")
            .args([
                "--no-pager",
                "--quiet",
                "--output=cat",
                "--lines=20",
                "--unit",
                name,
            ])
            .system()
            .run();
        match log {
            Ok(log) if log.ok() && !log.stdout.is_empty() => {
                failure.with("journal", log.stdout_text())
            }
            _ => failure,
        }
    }
}

/// `systemctl show`: one property a line; a value of several lines goes on in lines that don't look like a property.
fn parse_properties(text: &str) -> UnitStatus {
    let mut status = UnitStatus::new();
    let mut last: Option<String> = None;
    for line in text.lines() {
        let property = line.split_once('=').filter(|(key, _)| {
            !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric())
        });
        match (property, &last) {
            (Some((key, value)), _) => {
                status.insert(key.to_owned(), value.to_owned());
                last = Some(key.to_owned());
            }
            (None, Some(key)) => {
                if let Some(value) = status.get_mut(key) {
                    value.push('\n');
                    value.push_str(line);
                }
            }
            (None, None) => {}
        }
    }
    status
}

/// `service`: the same for whoever doesn't name the service manager.
#[derive(Deserialize)]
pub struct ServiceArgs {
    name: Option<String>,
    state: Option<String>,
    enabled: Option<bool>,
    masked: Option<bool>,
    daemon_reload: bool,
    daemon_reexec: bool,
    no_block: bool,
    force: Option<bool>,
    scope: SystemdScope,
}

impl Module for ServiceArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "service",
        "Starts, stops and enables services.",
        &join::<8, 6, 14>(
            [
                ArgSpec::new("name", ArgKind::Str, "Name of the service."),
                STATE,
                ENABLED_ARG,
                ArgSpec::new(
                    "use",
                    ArgKind::Str,
                    "The service manager. systemd is used for every value.",
                )
                .choices(&["auto", "systemd", "service", "sysvinit"])
                .default("auto"),
                ArgSpec::new(
                    "sleep",
                    ArgKind::Int,
                    "Seconds between stop and start; no effect with systemd.",
                ),
                ArgSpec::new(
                    "pattern",
                    ArgKind::Str,
                    "For init scripts without a status command; no effect with systemd.",
                ),
                ArgSpec::new(
                    "arguments",
                    ArgKind::Str,
                    "For init scripts; no effect with systemd.",
                )
                .aliases(&["args"])
                .default(""),
                ArgSpec::new(
                    "runlevel",
                    ArgKind::Str,
                    "For OpenRC; no effect with systemd.",
                )
                .default("default"),
            ],
            ONLY_SYSTEMD,
        ),
    )
    .rules(&[
        ArgRule::OneOf(&["name", "daemon_reload", "daemon_reexec"]),
        ArgRule::OneOf(&[
            "state",
            "enabled",
            "masked",
            "daemon_reload",
            "daemon_reexec",
        ]),
    ])
    .with_return_values(&[
        ReturnSpec::new("status", "The unit's properties, from systemctl show."),
        ReturnSpec::new("name, state, enabled", "The values of these arguments."),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        SystemdArgs {
            name: self.name,
            state: self.state,
            enabled: self.enabled,
            masked: self.masked,
            daemon_reload: self.daemon_reload,
            daemon_reexec: self.daemon_reexec,
            no_block: self.no_block,
            force: self.force,
            scope: self.scope,
        }
        .run(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_read_with_values_of_several_lines() {
        let status = parse_properties(
            "ActiveState=active\nEnvironment=A=1 B=2\nX={ a\n b }\nUnitFileState=enabled\n",
        );
        assert_eq!(status["ActiveState"], "active");
        assert_eq!(status["Environment"], "A=1 B=2");
        assert_eq!(status["X"], "{ a\n b }");
        assert_eq!(status["UnitFileState"], "enabled");
    }
}
