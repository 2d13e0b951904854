//! What ssh_config says of logging in and of host keys.

use super::ResolveError;
use super::parse_values::PercentTokens;
use crate::settings::HostKeyPolicy;
use crate::ssh_config::SshConfigOptions;
use crate::target::{HostKeyRules, KeyFile, SshAuth, SshAuthMethod};
use std::path::{Path, PathBuf};

/// Default private keys under `~/.ssh`, offered where nobody names one and they exist.
const DEFAULT_KEYS: [&str; 5] = [
    "id_ed25519",
    "id_ecdsa",
    "id_rsa",
    "id_ed25519_sk",
    "id_ecdsa_sk",
];

pub(super) fn auth(options: &SshConfigOptions, tokens: &mut PercentTokens<'_>) -> SshAuth {
    let settings = tokens.settings;
    let mut keys: Vec<_> = options
        .all_values("identityfile")
        .filter(|path| !path.eq_ignore_ascii_case("none"))
        .map(|path| KeyFile {
            path: tokens.path(path),
            required: false,
            is_default: false,
        })
        .collect();
    if options.first_argument("identityfile").is_none() {
        let folder = settings.home.join(".ssh");
        keys.extend(DEFAULT_KEYS.iter().map(|name| KeyFile {
            path: folder.join(name),
            required: false,
            is_default: true,
        }));
    }
    let agent_socket = match options.first_argument("identityagent") {
        Some("none") => None,
        None | Some("SSH_AUTH_SOCK" | "$SSH_AUTH_SOCK") => settings.ssh_auth_sock.clone(),
        Some(variable) if variable.starts_with('$') => {
            tokens.unknown.push(format!("IdentityAgent {variable}"));
            None
        }
        Some(path) => Some(tokens.path(path)),
    };
    SshAuth {
        keys,
        identities_only: options.is_yes("identitiesonly", false),
        agent_socket,
        password: None,
        methods: list_methods(options),
        allows_kerberos: options.is_yes("gssapiauthentication", false),
        has_control_path: options.unless_none("controlpath").is_some(),
    }
}

fn list_methods(options: &SshConfigOptions) -> Vec<SshAuthMethod> {
    let preferred = options
        .first_argument("preferredauthentications")
        .unwrap_or("publickey,password,keyboard-interactive");
    let is_on = |keyword: &str| options.is_yes(keyword, true);
    let method = |name: &str| match name {
        "publickey" if is_on("pubkeyauthentication") => Some(SshAuthMethod::PublicKey),
        "password" if is_on("passwordauthentication") => Some(SshAuthMethod::Password),
        "keyboard-interactive"
            if is_on("kbdinteractiveauthentication")
                && is_on("challengeresponseauthentication") =>
        {
            Some(SshAuthMethod::KeyboardInteractive)
        }
        _ => None,
    };
    preferred.split(',').filter_map(method).collect()
}

pub(super) fn host_key_rules(
    options: &SshConfigOptions,
    tokens: &mut PercentTokens<'_>,
    is_bastion: bool,
) -> Result<HostKeyRules, ResolveError> {
    let settings = tokens.settings;
    let mut files = |keyword: &str, defaults: [PathBuf; 2]| match options.all(keyword) {
        Some([only]) if only.eq_ignore_ascii_case("none") => Vec::new(),
        Some(files) => files.iter().map(|file| tokens.path(file)).collect(),
        None => defaults.to_vec(),
    };
    let ssh = settings.home.join(".ssh");
    let mut user_files = files(
        "userknownhostsfile",
        [ssh.join("known_hosts"), ssh.join("known_hosts2")],
    );
    let system = settings
        .system_ssh_config
        .parent()
        .unwrap_or(Path::new("/etc/ssh"));
    let global_files = files(
        "globalknownhostsfile",
        [
            system.join("ssh_known_hosts"),
            system.join("ssh_known_hosts2"),
        ],
    );
    if !settings.known_hosts.is_empty() {
        user_files.clone_from(&settings.known_hosts);
    }
    let parse = |text| {
        HostKeyPolicy::parse(text)
            .ok_or_else(|| format!("StrictHostKeyChecking has an invalid value: {text}"))
    };
    let written = options.first_argument("stricthostkeychecking");
    let written = written.map(parse).transpose()?;
    // Ansible's host_key_checking is an option for the host. It doesn't weaken what is written for a bastion.
    let policy = if is_bastion {
        written.or(settings.host_key_policy)
    } else {
        settings.host_key_policy.or(written)
    };
    let alias = options.first_argument("hostkeyalias");
    Ok(HostKeyRules {
        name: alias.map_or_else(|| tokens.address.clone(), str::to_owned),
        port: tokens.port,
        alias: alias.is_some(),
        user_files,
        global_files,
        policy: policy.unwrap_or(HostKeyPolicy::Ask),
        replace: is_bastion && settings.accept_new.contains(tokens.alias),
        hash: options.is_yes("hashknownhosts", false),
    })
}
