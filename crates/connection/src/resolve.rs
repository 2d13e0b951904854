//! From inventory variables and ssh_config to a [`ConnectionTarget`].

mod hops;
mod parse_values;
mod program;
mod proxy;
mod rules;
mod shared_route;

pub(super) use program::apply_effective_config;
pub use shared_route::SharedRoute;

use super::error::LinkError;
use super::settings::ConnectionSettings;
use super::ssh_config::{self, SshConfigOptions};
use super::ssh_options::{self, RawArgs};
use super::target::{ConnectionMethod, ConnectionTarget, KeyFile, SshHop};
use hops::HopBuilder;
use kopsrun_safe_types::secret::Secret;
use std::path::{Path, PathBuf};

type ConnectionVars<'a> = dyn Fn(&str) -> Option<String> + 'a;

impl ConnectionTarget {
    /// Decides how `name` is reached from `ansible_*` variables (already rendered) and ssh_config. Reads files, sends
    /// nothing. Options that our SSH can't honour lead to the ssh program, never to silence.
    pub fn resolve(
        name: &str,
        vars: &ConnectionVars<'_>,
        settings: &ConnectionSettings,
    ) -> Result<Self, LinkError> {
        let resolver = TargetResolver {
            name,
            vars,
            settings,
        };
        resolver.target().map_err(|fault| fault.into_error(name))
    }
}

/// Message and hints.
struct ResolveError(String, Vec<String>);

impl ResolveError {
    fn into_error(self, host: &str) -> LinkError {
        LinkError::Config {
            host: host.to_owned(),
            message: self.0,
            hints: self.1,
        }
    }
}

impl From<String> for ResolveError {
    fn from(message: String) -> Self {
        Self(message, Vec::new())
    }
}

struct TargetResolver<'a> {
    name: &'a str,
    vars: &'a ConnectionVars<'a>,
    settings: &'a ConnectionSettings,
}

/// What the inventory says, under Ansible's names.
struct InventoryConnection {
    host: String,
    password: Option<Secret<String>>,
    /// Words of ansible_ssh_args, ansible_ssh_common_args and ansible_ssh_extra_args.
    words: Vec<String>,
    raw: RawArgs,
    /// What the variables say as options, which come first.
    options: Vec<(String, String)>,
    key: Option<PathBuf>,
}

impl InventoryConnection {
    /// Returns the options that come before all files.
    fn first_options(&self) -> SshConfigOptions {
        let mut options = SshConfigOptions::default();
        for (keyword, value) in &self.options {
            options.set(keyword, vec![value.clone()]);
        }
        for (keyword, args) in &self.raw.options {
            options.set(keyword, args.clone());
        }
        options
    }
}

impl TargetResolver<'_> {
    fn var(&self, names: &[&str]) -> Option<String> {
        names
            .iter()
            .find_map(|name| (self.vars)(name))
            .filter(|value| !value.is_empty())
            .or_else(|| {
                let variables = &self.settings.variables;
                names.iter().find_map(|name| variables.get(*name).cloned())
            })
    }

    fn target(&self) -> Result<ConnectionTarget, ResolveError> {
        let mut target = ConnectionTarget {
            name: self.name.to_owned(),
            connection: ConnectionMethod::Local,
            remote_tmp: self.var(&["ansible_remote_tmp"]),
            configured_user: None,
            fallback: None,
        };
        match self
            .var(&["ansible_connection"])
            .as_deref()
            .map(|c| c.trim_start_matches("ansible.builtin."))
        {
            Some("local") => return Ok(target),
            None | Some("ssh" | "smart" | "paramiko" | "paramiko_ssh") => {}
            Some(other) => {
                let hint = "the supported connections are ssh and local".to_owned();
                return Err(ResolveError(
                    format!("the connection {other} is not supported"),
                    vec![hint],
                ));
            }
        }

        let wanted = self.inventory_connection()?;
        let mut way = HopBuilder::new(self.settings, wanted.raw.config_file.as_deref());
        way.unhonoured.clone_from(&wanted.raw.unhonoured);
        if let Some(program) = self.var(&["ansible_ssh_executable"]) {
            way.unhonoured
                .push(format!("ansible_ssh_executable {program}"));
        }
        let options = way.add(&wanted.host, wanted.first_options(), None, 0)?;
        target.configured_user = options.first_argument("user").map(str::to_owned);

        let mut hops = way.hops;
        if let Some(last) = hops.last_mut() {
            self.finish(last, &wanted);
        }
        if way.unhonoured.is_empty() {
            target.fallback = self.program(&wanted, &hops, "this login".to_owned()).ok();
            target.connection = ConnectionMethod::Ssh(hops);
        } else {
            let program = self.program(&wanted, &hops, way.unhonoured.join(", "))?;
            target.connection = ConnectionMethod::Program(program);
        }
        Ok(target)
    }

    fn inventory_connection(&self) -> Result<InventoryConnection, ResolveError> {
        let settings = self.settings;
        let mut options = Vec::new();
        let mut option = |keyword: &str, value: Option<String>| {
            options.extend(value.map(|value| (keyword.to_owned(), value)));
        };
        option("port", self.var(&["ansible_port", "ansible_ssh_port"]));
        let destination = self
            .var(&["ansible_host", "ansible_ssh_host"])
            .unwrap_or_else(|| self.name.to_owned());
        let (written_user, host) = match destination.rsplit_once('@') {
            Some((user, host)) => (Some(user.to_owned()), host),
            None => (None, destination.as_str()),
        };
        let user = self.var(&["ansible_user", "ansible_ssh_user"]);
        option(
            "user",
            user.or_else(|| settings.user.clone()).or(written_user),
        );
        option(
            "connecttimeout",
            self.var(&["ansible_ssh_timeout", "ansible_timeout"]),
        );
        let checking = self.var(&["ansible_ssh_host_key_checking", "ansible_host_key_checking"]);
        option(
            "stricthostkeychecking",
            checking.filter(|v| is_no(v)).map(|_| "no".to_owned()),
        );
        let key = self.var(&["ansible_ssh_private_key_file", "ansible_private_key_file"]);
        if key.as_ref().is_some_and(|key| key.contains("PRIVATE KEY")) {
            return Err(
                "ansible_ssh_private_key_file has a key, but must be the path of its file"
                    .to_owned()
                    .into(),
            );
        }
        let key = key
            .map(|key| self.tilde(&key))
            .or_else(|| settings.private_key.clone());
        let mut words = Vec::new();
        for name in [
            "ansible_ssh_args",
            "ansible_ssh_common_args",
            "ansible_ssh_extra_args",
        ] {
            let Some(text) = self.var(&[name]) else {
                continue;
            };
            words.extend(
                ssh_config::split_shell(&text).map_err(|message| format!("{name}: {message}"))?,
            );
        }
        let raw = ssh_options::parse(&words)
            .map_err(|message| format!("ansible_ssh_*_args: {message}"))?;
        let password = self
            .var(&[
                "ansible_password",
                "ansible_ssh_pass",
                "ansible_ssh_password",
            ])
            .map(Secret::new);
        Ok(InventoryConnection {
            host: host.to_owned(),
            password: password.or_else(|| settings.password.clone()),
            words,
            raw,
            options,
            key,
        })
    }

    /// What holds for the host itself and not for bastions.
    fn finish(&self, hop: &mut SshHop, wanted: &InventoryConnection) {
        hop.auth.password.clone_from(&wanted.password);
        if let Some(path) = &wanted.key {
            hop.auth
                .keys
                .retain(|key| key.path != *path && !key.is_default);
            hop.auth.keys.insert(
                0,
                KeyFile {
                    path: path.clone(),
                    required: true,
                    is_default: false,
                },
            );
        }
        for key in &mut hop.auth.keys {
            key.required |= wanted
                .raw
                .options
                .iter()
                .any(|(k, v)| k == "identityfile" && self.tilde(&v[0]) == key.path);
        }
        if self.settings.accept_new.contains(self.name) {
            hop.host_key.replace = true;
        }
    }

    fn tilde(&self, path: &str) -> PathBuf {
        tilde(path, &self.settings.home)
    }
}

fn is_no(value: &str) -> bool {
    matches!(
        value.to_ascii_lowercase().as_str(),
        "false" | "no" | "off" | "0" | "n" | "f"
    )
}

fn tilde(path: &str, home: &Path) -> PathBuf {
    match path.strip_prefix("~/") {
        Some(rest) => home.join(rest),
        None if path == "~" => home.to_owned(),
        None => PathBuf::from(path),
    }
}

#[cfg(test)]
mod tests;
