//! Texts of ssh_config: tokens, times, bastions.

use super::{ResolveError, tilde};
use crate::settings::ConnectionSettings;
use crate::ssh_config::SshConfigOptions;
use std::path::PathBuf;
use std::time::Duration;

/// What `%h` and its like stand for.
pub(super) struct PercentTokens<'a> {
    pub(super) alias: &'a str,
    pub(super) address: String,
    pub(super) port: u16,
    pub(super) user: &'a str,
    pub(super) settings: &'a ConnectionSettings,
    /// Texts with tokens or variables that only the ssh program knows.
    pub(super) unknown: Vec<String>,
}

impl PercentTokens<'_> {
    pub(super) fn expand(&mut self, text: &str) -> String {
        let mut out = String::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            if c == '$' && chars.as_str().starts_with('{') {
                self.unknown.push(text.to_owned());
            }
            if c != '%' {
                out.push(c);
                continue;
            }
            match chars.next().and_then(|token| self.value(token)) {
                Some(value) => out.push_str(&value),
                None => self.unknown.push(text.to_owned()),
            }
        }
        out
    }

    /// Returns what `%token` stands for. `None`: only the ssh program knows.
    pub(super) fn value(&self, token: char) -> Option<String> {
        Some(match token {
            '%' => "%".to_owned(),
            'h' => self.address.clone(),
            'n' => self.alias.to_owned(),
            'p' => self.port.to_string(),
            'r' => self.user.to_owned(),
            'u' => self.settings.local_user.clone(),
            'd' => self.settings.home.display().to_string(),
            _ => return None,
        })
    }

    pub(super) fn path(&mut self, text: &str) -> PathBuf {
        let expanded = self.expand(text);
        tilde(&expanded, &self.settings.home)
    }
}

/// Refuses a host or user name that a shell, or a program that it starts, could take for more than a name.
pub(super) fn require_plain_word(word: &str) -> Result<(), ResolveError> {
    let is_plain = |letter: char| letter.is_alphanumeric() || ".-_:@%+/".contains(letter);
    if word.chars().all(is_plain) && !word.starts_with('-') {
        return Ok(());
    }
    Err(ResolveError(
        format!("the name {word:?} is not safe in a shell command, such as a ProxyCommand"),
        vec!["check ansible_host and ansible_user".to_owned()],
    ))
}

pub(super) fn number<T: std::str::FromStr>(
    options: &SshConfigOptions,
    keyword: &str,
    default: T,
) -> Result<T, ResolveError> {
    match options.first_argument(keyword) {
        None => Ok(default),
        Some(text) => text
            .parse()
            .map_err(|_| ResolveError::from(format!("{keyword} is not a valid number: {text}"))),
    }
}

/// Seconds, or times as in sshd_config(5) (`1m30s`).
pub(super) fn seconds(
    options: &SshConfigOptions,
    keyword: &str,
) -> Result<Option<Duration>, ResolveError> {
    let Some(text) = options
        .first_argument(keyword)
        .filter(|text| *text != "none")
    else {
        return Ok(None);
    };
    let bad = || ResolveError::from(format!("{keyword} is not a valid duration: {text}"));
    let mut total = 0u64;
    let mut digits = String::new();
    for c in text.chars().chain(['s']) {
        if c.is_ascii_digit() {
            digits.push(c);
            continue;
        }
        let unit = match c.to_ascii_lowercase() {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            'd' => 86_400,
            'w' => 604_800,
            _ => return Err(bad()),
        };
        // The `s` that was added behind a unit stands alone.
        if !digits.is_empty() {
            let value: u64 = digits.parse().map_err(|_| bad())?;
            total = value
                .checked_mul(unit)
                .and_then(|v| v.checked_add(total))
                .ok_or_else(bad)?;
            digits.clear();
        }
    }
    Ok(Some(Duration::from_secs(total)))
}

pub(super) fn jump_list(text: &str) -> Vec<String> {
    if text.eq_ignore_ascii_case("none") {
        return Vec::new();
    }
    text.split(',')
        .map(|jump| jump.trim().to_owned())
        .filter(|jump| !jump.is_empty())
        .collect()
}

/// Options that a bastion's own text sets.
pub(super) type SetOptions = Vec<(&'static str, String)>;

/// `[user@]host[:port]` or `ssh://[user@]host[:port]`, with IPv6 addresses in brackets.
pub(super) fn parse_jump(text: &str) -> Result<(String, SetOptions), ResolveError> {
    let rest = text
        .strip_prefix("ssh://")
        .unwrap_or(text)
        .trim_end_matches('/');
    let mut set = Vec::new();
    let host = match rest.rsplit_once('@') {
        Some((user, host)) => {
            set.push(("user", user.to_owned()));
            host
        }
        None => rest,
    };
    let (host, port) = match host.strip_prefix('[').and_then(|h| h.split_once(']')) {
        Some((host, rest)) => (host, rest.strip_prefix(':')),
        None => match host.split_once(':') {
            Some((name, port)) if !port.contains(':') => (name, Some(port)),
            _ => (host, None),
        },
    };
    if host.is_empty() || host.starts_with('-') {
        return Err(format!("ProxyJump doesn't name a host: {text}").into());
    }
    if let Some(port) = port {
        port.parse::<u16>()
            .map_err(|_| format!("ProxyJump has an invalid port: {port}"))?;
        set.push(("port", port.to_owned()));
    }
    Ok((host.to_owned(), set))
}
