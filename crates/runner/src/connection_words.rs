//! What Ansible says of a host that it can't work on. Playbooks match on it; most of it is quoted from OpenSSH.

use kopsrun_connection::LinkError;

/// The `msg` of Ansible's `ssh` connection and of its become plugins. kopsrun's own sentence follows that of a host that
/// is unreachable, because `ignore_unreachable` shows no hints.
pub(super) fn connection_words(error: &LinkError) -> Option<String> {
    match error {
        LinkError::SudoPassword { reason, .. } => {
            // The agent's sentence begins with the method.
            let method = reason.split(' ').next().unwrap_or("sudo");
            let what = if reason.contains("asks for") {
                "Missing"
            } else {
                "Incorrect"
            };
            Some(format!("{what} {method} password"))
        }
        LinkError::NoSpace { .. } | LinkError::NoExec { .. } => {
            Some(format!("Failed to create temporary directory. ({error})"))
        }
        _ => {
            let said = openssh_message(error)?;
            Some(format!(
                "Failed to connect to the host via ssh: {said} ({error})"
            ))
        }
    }
}

fn openssh_message(error: &LinkError) -> Option<String> {
    let not_connected = |address: &str, why: &str| {
        let (name, port) = split_address(address);
        format!("ssh: connect to host {name} port {port}: {why}")
    };
    Some(match error {
        LinkError::Refused { address, .. } => not_connected(address, "Connection refused"),
        LinkError::Timeout { address, .. } => not_connected(address, "Connection timed out"),
        LinkError::Unreachable {
            address, reason, ..
        } => {
            if ["resolve", "lookup"]
                .iter()
                .any(|word| reason.contains(word))
            {
                let (name, _) = split_address(address);
                format!("ssh: Could not resolve hostname {name}: Name or service not known")
            } else {
                // The ssh program's own sentence is right as it is.
                let why = reason.split(" (os error").next()?;
                why.strip_prefix("ssh: ")
                    .map_or_else(|| not_connected(address, why), str::to_owned)
            }
        }
        LinkError::Frozen { .. } => "Connection timed out during banner exchange".to_owned(),
        LinkError::NotSsh { .. } => {
            "kex_exchange_identification: Connection closed by remote host".to_owned()
        }
        LinkError::NoCommonAlgorithm { kind, .. } => {
            format!("Unable to negotiate: no matching {kind} found")
        }
        LinkError::HostKeyChanged { .. } => {
            "WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! Host key verification failed."
                .to_owned()
        }
        LinkError::UnknownHostKey { .. }
        | LinkError::HostKeyRevoked { .. }
        | LinkError::HostCertificate { .. } => "Host key verification failed.".to_owned(),
        LinkError::AuthFailed {
            host,
            user,
            offered,
            ..
        } => {
            format!("{user}@{host}: Permission denied ({}).", offered.join(","))
        }
        LinkError::Key { .. } => "Permission denied (publickey).".to_owned(),
        LinkError::Lost { host, .. } => format!("Shared connection to {host} closed."),
        LinkError::Jump { source, .. } => openssh_message(source)?,
        _ => return None,
    })
}

/// `[::1]:22` as name and port.
fn split_address(address: &str) -> (&str, &str) {
    let (name, port) = address.rsplit_once(':').unwrap_or((address, "22"));
    (name.trim_matches(['[', ']']), port)
}
