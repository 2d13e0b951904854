//! The arguments of the ssh program, and what it makes of its configuration.

use super::hops::HopBuilder;
use super::parse_values::require_plain_word;
use super::{InventoryConnection, ResolveError, TargetResolver};
use crate::settings::ConnectionSettings;
use crate::ssh_config::{self, SshConfigOptions};
use crate::target::{SshHop, SshProgram};
use std::path::PathBuf;

/// The keywords of `ssh -G` that decide about the host key, and those that errors name.
const EFFECTIVE_KEYWORDS: [&str; 9] = [
    "hostname",
    "port",
    "user",
    "hostkeyalias",
    "hostkeyalgorithms",
    "userknownhostsfile",
    "globalknownhostsfile",
    "stricthostkeychecking",
    "hashknownhosts",
];

impl TargetResolver<'_> {
    pub(super) fn program(
        &self,
        wanted: &InventoryConnection,
        hops: &[SshHop],
        because: String,
    ) -> Result<Box<SshProgram>, ResolveError> {
        let (Some(first), Some(hop)) = (hops.first(), hops.last()) else {
            return Err("no SSH address is configured".to_owned().into());
        };
        // Before version 9.6, ssh puts any name into the shell commands of its configuration. `DOMAIN\user` is harmless there.
        require_plain_word(&wanted.host)?;
        require_plain_word(&hop.user.replacen('\\', "", 1))?;

        let mut args = vec!["-T".to_owned()];
        let mut option = |text: String| args.extend(["-o".to_owned(), text]);
        // kubespray asks for a hundred attempts, and each waits for a dead host.
        option("ConnectionAttempts=1".to_owned());
        for (keyword, value) in &wanted.options {
            option(format!("{keyword}={value}"));
        }
        if let Some(key) = &wanted.key {
            option(format!("IdentityFile=\"{}\"", key.display()));
        }
        if !self.settings.known_hosts.is_empty() {
            let files = self.settings.known_hosts.iter();
            let quoted: Vec<_> = files
                .map(|file| format!("\"{}\"", file.display()))
                .collect();
            option(format!("UserKnownHostsFile={}", quoted.join(" ")));
        }
        if let (Some(file), None) = (&self.settings.ssh_config, &wanted.raw.config_file) {
            args.extend(["-F".to_owned(), file.display().to_string()]);
        }

        // With -q, ssh doesn't say why it has failed.
        args.extend(wanted.words.iter().filter(|word| *word != "-q").cloned());
        for option in [
            format!("ConnectTimeout={}", hop.connect_timeout.as_secs().max(1)),
            format!("ServerAliveInterval={}", hop.alive_interval.as_secs()),
        ] {
            args.extend(["-o".to_owned(), option]);
        }
        args.extend(["--".to_owned(), wanted.host.clone()]);

        let ssh = self.var(&["ansible_ssh_executable"]).map(PathBuf::from);
        Ok(Box::new(SshProgram {
            ssh: ssh.unwrap_or_else(|| self.settings.ssh_program.clone()),
            args,
            hop: hop.clone(),
            handshake_queue: first.handshake_queue(),
            because,
        }))
    }
}

/// Corrects `hop` by the output of `ssh -G`, which has decided what we can't, such as `Match exec`. Other output changes nothing:
/// a wrapper around ssh may not know that option.
pub(crate) fn apply_effective_config(
    hop: &mut SshHop,
    printed: &str,
    settings: &ConnectionSettings,
) {
    let mut options = SshConfigOptions::default();
    for line in printed.lines() {
        if let Ok(Some((keyword, args))) = ssh_config::split_line(line)
            && EFFECTIVE_KEYWORDS.contains(&keyword.as_str())
        {
            options.set(&keyword, args);
        }
    }
    if options.first_argument("hostname").is_none() {
        return;
    }
    let Ok(mut effective) = HopBuilder::new(settings, None).hop(&hop.alias, &options, false) else {
        return;
    };

    // `ssh -G` prints paths without quotes, so one with a space looks like two.
    let join = |files: &[PathBuf]| {
        let texts: Vec<_> = files.iter().map(|file| file.to_string_lossy()).collect();
        texts.join(" ")
    };
    if join(&effective.host_key.user_files) == join(&hop.host_key.user_files) {
        effective
            .host_key
            .user_files
            .clone_from(&hop.host_key.user_files);
    }
    effective.host_key.replace = hop.host_key.replace;

    hop.host_key = effective.host_key;
    hop.algorithms.host_keys = effective.algorithms.host_keys;
    hop.user = effective.user;
}
