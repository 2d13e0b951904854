//! Why a host can't be worked on, and what to do about it.

use std::path::PathBuf;
use std::time::Duration;

/// A key that some file of known hosts holds for a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownAs {
    /// `SHA256:…`; empty where the ssh program names only the line.
    pub fingerprint: String,
    /// `ssh-ed25519` and the like.
    pub algorithm: String,
    pub file: PathBuf,
    /// Counted from 1.
    pub line: usize,
}

/// One failure of one host. Everything a person needs is in it; nothing secret is.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// What was written about the connection makes no sense; nothing was sent.
    #[error("{host}: {message}")]
    Config {
        host: String,
        message: String,
        hints: Vec<String>,
    },
    #[error("{host}: {address} is unreachable: {reason}")]
    Unreachable {
        host: String,
        address: String,
        reason: String,
    },
    #[error("{host}: {address} refused the connection")]
    Refused { host: String, address: String },
    #[error("{host}: no answer from {address} within {}", seconds(.limit))]
    Timeout {
        host: String,
        address: String,
        limit: Duration,
    },
    /// TCP connects and then nobody speaks SSH.
    #[error("{host}: {address} accepts the connection but sends no SSH banner within {}", seconds(.limit))]
    Frozen {
        host: String,
        address: String,
        limit: Duration,
    },
    #[error("{host}: {address} is not an SSH server: {reason}")]
    NotSsh {
        host: String,
        address: String,
        reason: String,
    },
    /// Both sides speak SSH and share no algorithm of one kind.
    #[error("{host}: no common {kind} algorithm: kopsrun offers {}, the host offers {}", .ours.join(" "), .theirs.join(" "))]
    NoCommonAlgorithm {
        host: String,
        kind: String,
        ours: Vec<String>,
        theirs: Vec<String>,
    },
    #[error("{host}: the host key of {name} is not known{}", optional(": ", &key(.algorithm, .fingerprint)))]
    UnknownHostKey {
        host: String,
        name: String,
        algorithm: Box<str>,
        fingerprint: String,
        files: Vec<PathBuf>,
    },
    #[error("{host}: THE HOST KEY OF {name} HAS CHANGED: expected {}{}", known_as(.expected), optional(", got ", &key(.algorithm, .fingerprint)))]
    HostKeyChanged {
        host: String,
        name: String,
        expected: Vec<KnownAs>,
        algorithm: Box<str>,
        fingerprint: String,
    },
    #[error("{host}: the host key of {name} is revoked: {fingerprint} ({}:{line})", .file.display())]
    HostKeyRevoked {
        host: String,
        name: String,
        fingerprint: String,
        file: PathBuf,
        line: usize,
    },
    /// A host certificate that a trusted authority signed, but that doesn't hold here and now.
    #[error("{host}: the host certificate of {name} is not valid: {reason}")]
    HostCertificate {
        host: String,
        name: String,
        reason: String,
    },
    /// A private key that was named and can't be used.
    #[error("{host}: private key {}: {reason}", .path.display())]
    Key {
        host: String,
        path: PathBuf,
        reason: String,
        hints: Vec<String>,
    },
    #[error("{host}: {user} could not log in: tried {}{}", list(.tried), optional("; the host offers ", &.offered.join(", ")))]
    AuthFailed {
        host: String,
        user: String,
        tried: Vec<String>,
        offered: Vec<String>,
        notes: Box<[String]>,
    },
    /// A bastion on the way failed. The host of `source` is the bastion.
    #[error("{host}: bastion {via}: {}", .source.reason())]
    Jump {
        host: String,
        via: String,
        source: Box<LinkError>,
    },
    #[error("{host}: no space for the agent: {}", places(.tried))]
    NoSpace {
        host: String,
        tried: Vec<(String, String)>,
    },
    #[error("{host}: no directory in which the agent can be run: {}", places(.tried))]
    NoExec {
        host: String,
        tried: Vec<(String, String)>,
    },
    #[error("{host}: there is no agent for {arch}")]
    UnsupportedArch {
        host: String,
        arch: String,
        known: Vec<String>,
    },
    #[error("{host}: the login shell did not run a POSIX sh: {output}")]
    NotShell { host: String, output: String },
    #[error("{host}: the agent didn't start: {reason}")]
    Agent {
        host: String,
        reason: String,
        stderr: String,
    },
    /// The login user may not become the other user, or there is no program for it.
    #[error("{host}: {doing}: privilege escalation failed: {reason}")]
    NoSudo {
        host: String,
        doing: String,
        reason: String,
    },
    #[error("{host}: {doing}: privilege escalation needs a password: {reason}")]
    SudoPassword {
        host: String,
        doing: String,
        reason: String,
    },
    /// The connection went while something was under way: nobody knows how far it got.
    #[error("{host}: the connection was lost while {doing}: {reason}")]
    Lost {
        host: String,
        doing: String,
        reason: String,
    },
    #[error("{reason} from {host} to {address}")]
    Tunnel {
        host: String,
        address: String,
        reason: String,
    },
    /// Content that a task needs can't be read here.
    #[error("{host}: {what}: {reason}")]
    Content {
        host: String,
        what: String,
        reason: String,
    },
}

fn seconds(limit: &Duration) -> String {
    format!("{} s", limit.as_secs_f64())
}

fn list(items: &[String]) -> String {
    if items.is_empty() {
        "nothing".to_owned()
    } else {
        items.join(", ")
    }
}

/// The ssh program reports less than the built-in client. Its gaps are left out of the sentence.
fn optional(lead: &str, text: &str) -> String {
    match text {
        "" => String::new(),
        text => format!("{lead}{text}"),
    }
}

fn key(algorithm: &str, fingerprint: &str) -> String {
    match fingerprint {
        "" => String::new(),
        _ => format!("{algorithm} {fingerprint}").trim().to_owned(),
    }
}

fn known_as(known: &[KnownAs]) -> String {
    let describe = |k: &KnownAs| {
        let place = format!("{}:{}", k.file.display(), k.line);
        match key(&k.algorithm, &k.fingerprint).as_str() {
            "" => format!("the key in {place}"),
            key => format!("{key} ({place})"),
        }
    };
    match known {
        [] => "the key in known_hosts".to_owned(),
        known => known.iter().map(describe).collect::<Vec<_>>().join(" or "),
    }
}

fn places(tried: &[(String, String)]) -> String {
    let each: Vec<_> = tried
        .iter()
        .map(|(dir, why)| format!("{dir} ({why})"))
        .collect();
    list(&each)
}

impl LinkError {
    /// The host's name in the inventory.
    pub fn host(&self) -> &str {
        match self {
            Self::Config { host, .. }
            | Self::Unreachable { host, .. }
            | Self::Refused { host, .. }
            | Self::Timeout { host, .. }
            | Self::Frozen { host, .. }
            | Self::NotSsh { host, .. }
            | Self::NoCommonAlgorithm { host, .. }
            | Self::UnknownHostKey { host, .. }
            | Self::HostKeyChanged { host, .. }
            | Self::HostKeyRevoked { host, .. }
            | Self::HostCertificate { host, .. }
            | Self::Key { host, .. }
            | Self::AuthFailed { host, .. }
            | Self::Jump { host, .. }
            | Self::NoSpace { host, .. }
            | Self::NoExec { host, .. }
            | Self::UnsupportedArch { host, .. }
            | Self::NotShell { host, .. }
            | Self::Agent { host, .. }
            | Self::NoSudo { host, .. }
            | Self::SudoPassword { host, .. }
            | Self::Lost { host, .. }
            | Self::Tunnel { host, .. }
            | Self::Content { host, .. } => host,
        }
    }

    /// The message without the host's name.
    fn reason(&self) -> String {
        self.to_string()
            .replacen(&format!("{}: ", self.host()), "", 1)
    }

    /// Returns the error of the bastion if that has failed, and otherwise this one.
    pub(super) fn without_bastion(&self) -> &Self {
        match self {
            Self::Jump { source, .. } => source,
            _ => self,
        }
    }

    /// No sshd has answered, on the host or on its bastion.
    pub fn is_down(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Timeout { .. }
            | Self::Frozen { .. } => true,
            Self::Jump { source, .. } => source.is_down(),
            _ => false,
        }
    }

    /// Returns true if something other than a working sshd has the port, on the host or on its
    /// bastion. A login is tried for seconds before that is known.
    pub fn is_without_sshd(&self) -> bool {
        matches!(self.without_bastion(), Self::NotSsh { .. })
    }

    /// Something was under way on the host when the connection went.
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// What a person can do next, most likely first.
    pub fn advice(&self) -> Vec<String> {
        match self {
            Self::Config { hints, .. } | Self::Key { hints, .. } => hints.clone(),
            Self::Unreachable { address, .. } => vec![
                format!("check that {address} is correct (ansible_host) and that the controller has a route to it"),
                "if the host is behind a bastion, set ProxyJump in ~/.ssh/config or ansible_ssh_common_args: '-J bastion'".to_owned(),
            ],
            Self::Refused { address, .. } => vec![
                format!("the machine is up but nothing listens on {address}: check that sshd is running and ansible_port is correct"),
                "if the machine is still booting, try again in a few seconds".to_owned(),
            ],
            Self::Timeout { address, .. } => vec![
                format!("check that the machine is powered on and that no firewall drops packets to {address}"),
                "on a slow network, raise --timeout, or ConnectTimeout in ~/.ssh/config".to_owned(),
            ],
            Self::Frozen { .. } => vec![
                "the kernel answers but sshd doesn't: the machine is hung, out of memory, or its disk is stuck".to_owned(),
                "check its console; if it doesn't recover, power it off and replace it".to_owned(),
            ],
            Self::NotSsh { address, .. } => vec![format!("a service other than sshd listens on {address}: check ansible_port")],
            Self::NoCommonAlgorithm { kind, .. } => vec![format!(
                "the host's sshd offers no {kind} algorithm that kopsrun supports; update sshd or add a modern host key (ssh-keygen -A on the host)"
            )],
            Self::UnknownHostKey { host, fingerprint, .. } if fingerprint.is_empty() => vec![
                "connect once with ssh and compare the fingerprint with the one on the machine's console".to_owned(),
                format!("or trust the key without comparing it: --accept-new-host-key {host}"),
            ],
            Self::UnknownHostKey { host, name, files, .. } => unknown_key_advice(host, name, files),
            Self::HostKeyChanged { host, .. } => vec![
                "either the machine was replaced or reinstalled, or this is a man-in-the-middle attack: find out which before you continue".to_owned(),
                "compare the fingerprint with the one on the machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub".to_owned(),
                format!("if the machine was replaced on purpose: --accept-new-host-key {host}"),
            ],
            Self::HostKeyRevoked { file, line, .. } => vec![format!(
                "this key is marked @revoked ({}:{line}) and may be stolen: don't connect; generate new host keys on the machine's console",
                file.display()
            )],
            Self::HostCertificate { .. } => {
                vec!["sign the host key again with your SSH CA: ssh-keygen -s CA -h -n NAMES".to_owned()]
            }
            Self::AuthFailed { user, notes, .. } => auth_advice(user, notes),
            Self::Jump { source, .. } => bastion_advice(source),
            Self::NoSpace { .. } => vec!["free 4 MB on the host in ~/.cache/kopsrun, /var/tmp, /dev/shm or /tmp".to_owned()],
            Self::NoExec { .. } => vec![
                "all these directories are mounted noexec or not writable: let this user write and execute in one, or name another by its absolute path in ansible_remote_tmp".to_owned(),
            ],
            Self::UnsupportedArch { arch, known, .. } => vec![format!(
                "this kopsrun binary includes agents for {}; build kopsrun with the one for {arch} (see docs/install.md, From source), or put that beside the binary as kopsrun-agent-{arch}",
                list(known)
            )],
            Self::NotShell { .. } => vec![
                "the account's shell must be able to run a POSIX sh: check the user's shell, ForceCommand and .bashrc on the host".to_owned(),
            ],
            Self::Agent { .. } => vec!["run again with -vvv to see the host's output".to_owned()],
            Self::NoSudo { .. } => vec![
                "allow sudo in /etc/sudoers.d on the host, or log in as the become user (ansible_user)".to_owned(),
                "or use another method: ansible_become_method=su".to_owned(),
            ],
            Self::SudoPassword { .. } => {
                vec!["give the password with -K (--ask-become-pass) or ansible_become_password".to_owned()]
            }
            Self::Lost { .. } => vec![
                "the task may or may not have run: check the host before you repeat a command (kopsrun's modules are safe to repeat)".to_owned(),
            ],
            Self::Tunnel { address, .. } => vec![format!(
                "check that something listens on {address}, and that no firewall blocks it"
            )],
            Self::Content { .. } => Vec::new(),
        }
    }
}

fn unknown_key_advice(host: &str, name: &str, files: &[PathBuf]) -> Vec<String> {
    let files: Vec<_> = files.iter().map(|f| f.display().to_string()).collect();
    let searched =
        (!files.is_empty()).then(|| format!("searched for {name} in: {}", files.join(", ")));
    let advice = [
        "compare the fingerprint with the one on the machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub".to_owned(),
        format!("if it matches: --accept-new-host-key {host}, or StrictHostKeyChecking accept-new for all new hosts"),
    ];
    searched.into_iter().chain(advice).collect()
}

/// The inventory's variables and the options of the command line are for the host, so they don't help with its bastion.
fn bastion_advice(error: &LinkError) -> Vec<String> {
    match error {
        LinkError::AuthFailed {
            host, user, notes, ..
        } => {
            let advice = [
                format!(
                    "check that {user} is the right user on the bastion: write USER@{host} in ProxyJump or ProxyCommand"
                ),
                format!(
                    "add the bastion's key to ssh-agent, or set IdentityFile for {host} in ~/.ssh/config"
                ),
            ];
            notes.iter().cloned().chain(advice).collect()
        }
        _ if error.is_down() => vec![format!(
            "check that the bastion {} is up, and its address and port in ProxyJump or ProxyCommand",
            error.host()
        )],
        _ => error.advice(),
    }
}

fn auth_advice(user: &str, notes: &[String]) -> Vec<String> {
    let mut advice = notes.to_vec();
    advice.push(format!(
        "check that {user} is the right user (-u, or ansible_user) and has your public key in ~/.ssh/authorized_keys"
    ));
    advice.push(
        "set a key with ansible_ssh_private_key_file, add it to ssh-agent, or use a password (-k)"
            .to_owned(),
    );
    advice
}
