//! What a ProxyCommand means for one host.

use super::ResolveError;
use super::parse_values::{PercentTokens, parse_jump, require_plain_word};
use crate::settings::ConnectionSettings;
use crate::ssh_config::{self, SshConfigOptions};
use crate::ssh_options;
use crate::target::{ProxyCommand, SshHop};
use std::path::PathBuf;

/// With one of these, a shell does more than to split a line into words.
const SHELL_SYNTAX: &str = "$`;&|<>(){}*?#!\n";

/// The bastion of a ProxyCommand that is a plain `ssh -W`.
pub(super) struct ProxyBastion {
    pub alias: String,
    pub options: SshConfigOptions,
    pub config_file: Option<PathBuf>,
}

/// Puts the values of the tokens into `template`. Returns `None` if only the ssh program understands it.
///
/// A token may stand inside any kind of quotes, so no quoting can make a value safe. One that a shell could take for code is refused.
pub(super) fn expand_command(
    template: &str,
    hop: &SshHop,
    settings: &ConnectionSettings,
) -> Result<Option<ProxyCommand>, ResolveError> {
    let tokens = PercentTokens {
        alias: &hop.alias,
        address: hop.address.clone(),
        port: hop.port,
        user: &hop.user,
        settings,
        unknown: Vec::new(),
    };
    let mut line = String::new();
    let mut letters = template.chars();
    while let Some(letter) = letters.next() {
        if letter != '%' {
            line.push(letter);
            continue;
        }
        let Some(value) = letters.next().and_then(|token| tokens.value(token)) else {
            return Ok(None);
        };
        require_plain_word(&value)?;
        line.push_str(&value);
    }

    // `-` is ssh's own standard input and output.
    Ok((line != "-").then(|| ProxyCommand {
        template: template.to_owned(),
        line,
        shell: settings.shell.clone(),
    }))
}

/// Returns `None` unless `line` does nothing but `ssh -W` to the address of `hop`.
pub(super) fn find_bastion(line: &str, hop: &SshHop) -> Option<ProxyBastion> {
    if line.contains(|letter| SHELL_SYNTAX.contains(letter)) {
        return None;
    }
    let words = ssh_config::split_shell(line).ok()?;
    let (program, words) = words.split_first()?;
    let (raw, operands) = ssh_options::parse_with_operands(words).ok()?;
    let ([destination], [forward]) = (operands.as_slice(), raw.unhonoured.as_slice()) else {
        return None;
    };
    let is_forward_to_hop =
        forward.replace(['[', ']'], "") == format!("-W {}:{}", hop.address, hop.port);
    if !is_forward_to_hop || !matches!(program.as_str(), "ssh" | "/usr/bin/ssh") {
        return None;
    }

    let (alias, written) = parse_jump(destination).ok()?;
    let mut options = SshConfigOptions::default();
    for (keyword, args) in raw.options {
        options.set(&keyword, args);
    }
    for (keyword, value) in written {
        options.set(keyword, vec![value]);
    }
    Some(ProxyBastion {
        alias,
        options,
        config_file: raw.config_file,
    })
}
