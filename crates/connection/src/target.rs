//! How one host is reached.

use super::keys::KeyRing;
use super::settings::HostKeyPolicy;
use kopsrun_safe_types::secret::Secret;
use std::path::PathBuf;
use std::time::Duration;

/// Everything that is decided before the first packet.
#[derive(Debug, Clone)]
pub struct ConnectionTarget {
    /// Name in the inventory.
    pub name: String,
    pub connection: ConnectionMethod,
    /// `ansible_remote_tmp`: the last place that is tried for the agent.
    pub remote_tmp: Option<String>,
    /// The login user, if the inventory, an option or ssh_config names one.
    pub configured_user: Option<String>,
    /// Tried if our own SSH can't log in, and ssh has another means: see [`SshAuth::can_program_do_more`].
    pub fallback: Option<Box<SshProgram>>,
}

/// The way to a host.
#[derive(Debug, Clone)]
pub enum ConnectionMethod {
    /// A child process on this machine.
    Local,
    /// Our own SSH: the bastions in order, then the host itself. Never empty.
    Ssh(Vec<SshHop>),
    /// The ssh program, because of options that we can't honour.
    Program(Box<SshProgram>),
}

impl ConnectionMethod {
    /// Returns the host's own hop. `None` for a local connection.
    pub fn last_hop(&self) -> Option<&SshHop> {
        match self {
            Self::Local => None,
            Self::Ssh(hops) => hops.last(),
            Self::Program(program) => Some(&program.hop),
        }
    }

    /// Returns whether any key of the host would be accepted: its policy says so, or there is nowhere to remember a key that is accepted.
    pub fn accepts_any_host_key(&self) -> bool {
        self.last_hop()
            .map(|hop| &hop.host_key)
            .is_some_and(|rules| {
                let forgets = rules
                    .user_files
                    .iter()
                    .all(|file| file.as_os_str() == "/dev/null");
                rules.policy == HostKeyPolicy::Off
                    || rules.policy == HostKeyPolicy::AcceptNew && forgets
            })
    }
}

/// One SSH server on the way; the last one is the host itself.
#[derive(Debug, Clone)]
pub struct SshHop {
    /// What was asked for: the inventory's name or the bastion as written.
    pub alias: String,
    /// Name or address to connect to.
    pub address: String,
    pub port: u16,
    pub user: String,
    pub auth: SshAuth,
    pub host_key: HostKeyRules,
    pub algorithms: AlgorithmLists,
    /// IPv4 only, IPv6 only.
    pub family: Option<AddressFamily>,
    pub connect_timeout: Duration,
    /// Zero: no keepalive.
    pub alive_interval: Duration,
    pub alive_count: usize,
    /// Takes the place of the TCP connection. Only the first hop has one.
    pub proxy: Option<ProxyCommand>,
}

impl SshHop {
    /// Returns a name for the sshd that counts this hop's handshakes. Hosts with the same ProxyCommand probably share a bastion.
    pub(super) fn handshake_queue(&self) -> String {
        match &self.proxy {
            Some(proxy) => proxy.template.clone(),
            None => super::ssh::address(self),
        }
    }
}

/// A program whose standard input and output lead to an sshd. It may contain a password, so no message shows it.
#[derive(Debug, Clone)]
pub struct ProxyCommand {
    /// As it was written.
    pub template: String,
    /// With the values of `%h` and the other tokens.
    pub line: String,
    pub shell: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressFamily {
    V4,
    V6,
}

/// With what to log in.
#[derive(Debug, Clone, Default)]
pub struct SshAuth {
    /// Private keys to offer, in this order.
    pub keys: Vec<KeyFile>,
    /// Don't offer keys of ssh-agent that aren't among `keys`.
    pub identities_only: bool,
    pub agent_socket: Option<PathBuf>,
    pub password: Option<Secret<String>>,
    /// The methods to try, in the order of PreferredAuthentications, without those that are switched off.
    pub methods: Vec<SshAuthMethod>,
    /// GSSAPIAuthentication.
    pub allows_kerberos: bool,
    /// ControlPath is set, so ssh may find a connection that is logged in already.
    pub has_control_path: bool,
}

impl SshAuth {
    /// Returns whether the ssh program might log in where we could not: with a Kerberos ticket, a shared connection or a key
    /// that we can't sign with. `offered` are the server's methods.
    pub(super) fn can_program_do_more(&self, offered: &[String], ring: &KeyRing) -> bool {
        let offers_kerberos = offered.iter().any(|method| method.starts_with("gssapi"));
        self.allows_kerberos && offers_kerberos
            || self.has_control_path
            || self
                .keys
                .iter()
                .any(|key| ring.is_left_to_program(&key.path))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SshAuthMethod {
    PublicKey,
    Password,
    KeyboardInteractive,
}

/// A private key (or a public one whose private half ssh-agent has).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFile {
    pub path: PathBuf,
    /// Somebody named it for this host: if the login fails, its fault is the error. Others may be missing, as with ssh.
    pub required: bool,
    /// Nobody named it: it has one of ssh's default names.
    pub is_default: bool,
}

/// `Ciphers`, `MACs`, `KexAlgorithms` and `HostKeyAlgorithms` as written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AlgorithmLists {
    pub ciphers: Option<String>,
    pub macs: Option<String>,
    pub kex: Option<String>,
    pub host_keys: Option<String>,
}

/// Where the host's key is looked up, under which name, and what happens when it isn't there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostKeyRules {
    /// HostKeyAlias; otherwise the name that is connected to.
    pub name: String,
    pub port: u16,
    /// `name` is an alias: the port isn't part of it.
    pub alias: bool,
    pub user_files: Vec<PathBuf>,
    pub global_files: Vec<PathBuf>,
    pub policy: HostKeyPolicy,
    /// Accept whatever key it shows now (unless it is revoked) and write it down instead of the old one.
    pub replace: bool,
    /// HashKnownHosts.
    pub hash: bool,
}

/// A call of the ssh program.
#[derive(Debug, Clone)]
pub struct SshProgram {
    pub ssh: PathBuf,
    /// Options and the destination, without a command.
    pub args: Vec<String>,
    /// The host, as far as we understand its configuration.
    pub hop: SshHop,
    /// Of the first hop: see [`SshHop::handshake_queue`].
    pub handshake_queue: String,
    /// Why our own SSH isn't used.
    pub because: String,
}
