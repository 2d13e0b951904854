//! What ssh prints when it fails, as our errors.

use crate::error::{KnownAs, LinkError};
use crate::ssh;
use crate::target::SshProgram;

/// ssh's last line if its ProxyJump or ProxyCommand has ended.
const PROXY_ENDED: &str = "Connection closed by UNKNOWN port";

/// What ssh said when it ended, as one of our errors. Only called when it failed before the host's shell ran.
pub(super) fn ssh_error(host: &str, program: &SshProgram, said: &str) -> LinkError {
    let (name, address) = (host.to_owned(), ssh::address(&program.hop));
    let reason = said
        .lines()
        .last()
        .unwrap_or("exited without an error message")
        .to_owned();
    let fingerprint = said
        .split_whitespace()
        .find(|w| w.starts_with("SHA256:"))
        .unwrap_or("")
        .trim_end_matches('.');
    let has = |text: &str| said.contains(text);
    if has("Bad configuration option") || has("command-line line") || has("command-line: line") {
        LinkError::Config {
            host: name,
            message: format!("ssh rejected its options: {reason}"),
            hints: vec![
                "check ansible_ssh_common_args, ansible_ssh_extra_args, --ssh-common-args and ~/.ssh/config"
                    .to_owned(),
            ],
        }
    } else if reason.starts_with(PROXY_ENDED) {
        let is_own =
            |line: &&str| line.starts_with(PROXY_ENDED) || line.starts_with("kex_exchange_id");
        let of_proxy: Vec<&str> = said.lines().filter(|line| !is_own(line)).collect();
        proxy_error(host, address, &of_proxy.join("\n"))
    } else if has("REMOTE HOST IDENTIFICATION HAS CHANGED") && has("Host key verification failed") {
        LinkError::HostKeyChanged {
            host: name,
            name: extract_part(said, "Host key for ", " has changed")
                .map_or(address, str::to_owned),
            expected: offending_key(said).into_iter().collect(),
            algorithm: extract_part(said, "The fingerprint for the ", " key")
                .unwrap_or_default()
                .into(),
            fingerprint: fingerprint.to_owned(),
        }
    } else if has("Host key verification failed") {
        LinkError::UnknownHostKey {
            host: name,
            name: extract_part(said, "host key is known for ", " and")
                .map_or(address, str::to_owned),
            algorithm: Box::default(),
            fingerprint: fingerprint.to_owned(),
            files: Vec::new(),
        }
    } else if has("Permission denied") || has("Too many authentication failures") {
        let methods = extract_part(said, "Permission denied (", ")");
        let offered = methods.into_iter().flat_map(|list| list.split(','));
        LinkError::AuthFailed {
            host: name,
            user: program.hop.user.clone(),
            tried: vec![match methods {
                Some(_) => "the ssh program".to_owned(),
                None => format!("the ssh program ({reason})"),
            }],
            offered: offered.map(str::to_owned).collect(),
            notes: Box::default(),
        }
    } else if has("Connection refused") {
        LinkError::Refused {
            host: name,
            address,
        }
    } else if has("timed out") {
        LinkError::Timeout {
            host: name,
            address,
            limit: program.hop.connect_timeout,
        }
    } else {
        LinkError::Unreachable {
            host: name,
            address,
            reason: format!("ssh: {reason}"),
        }
    }
}

/// Explains why a proxy, which often is ssh, has ended before the host at `address` sent anything.
pub(crate) fn proxy_error(host: &str, address: String, said: &str) -> LinkError {
    let is_noise = |line: &str| {
        [
            "Warning: Permanently added",
            "ssh_askpass:",
            "stdio forwarding failed",
        ]
        .iter()
        .any(|start| line.starts_with(start))
    };
    let mut lines = said.lines().map(str::trim).rev();
    let reason = lines
        .find(|line| !line.is_empty() && !is_noise(line))
        .unwrap_or("it printed no error");
    let on_bastion = |via: &str, source| LinkError::Jump {
        host: host.to_owned(),
        via: via.to_owned(),
        source: Box::new(source),
    };

    if let Some((login, methods)) = reason.split_once(": Permission denied (")
        && let Some((user, bastion)) = login.rsplit_once('@')
    {
        let methods = methods.trim_end_matches([')', '.']).split(',');
        let refusal = LinkError::AuthFailed {
            host: bastion.to_owned(),
            user: user.to_owned(),
            tried: vec!["the ssh program".to_owned()],
            offered: methods.map(str::to_owned).collect(),
            notes: Box::default(),
        };
        return on_bastion(login, refusal);
    }
    if reason.starts_with("Host key verification failed") {
        return LinkError::Config {
            host: host.to_owned(),
            message: "the ssh program doesn't accept the host key of its bastion".to_owned(),
            hints: vec![
                "log in to the bastion once with ssh, and compare the fingerprint with the one on its console".to_owned(),
            ],
        };
    }
    // An sshd with too many logins at once hangs up before its banner.
    let hung_up = ["Connection closed by ", "Connection reset by "];
    if let Some(rest) = hung_up.iter().find_map(|start| reason.strip_prefix(start))
        && let Some((bastion, port)) = rest.split_once(" port ")
    {
        let dropped = LinkError::NotSsh {
            host: bastion.to_owned(),
            address: format!("{bastion}:{port}"),
            reason: "it closed the connection".to_owned(),
        };
        return on_bastion(bastion, dropped);
    }
    LinkError::Unreachable {
        host: host.to_owned(),
        address,
        reason: format!("the proxy has ended: {reason}"),
    }
}

pub(super) fn extract_part<'a>(text: &'a str, before: &str, after: &str) -> Option<&'a str> {
    Some(text.split_once(before)?.1.split_once(after)?.0)
}

/// From `Offending ED25519 key in /root/.ssh/known_hosts:3`.
fn offending_key(said: &str) -> Option<KnownAs> {
    let named = said.lines().find_map(|l| l.strip_prefix("Offending "))?;
    let (algorithm, place) = named.split_once(" key in ")?;
    let (file, line) = place.trim().rsplit_once(':')?;
    Some(KnownAs {
        fingerprint: String::new(),
        algorithm: algorithm.to_owned(),
        file: file.into(),
        line: line.parse().ok()?,
    })
}
