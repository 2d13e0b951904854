//! The bastions and the host, each with what ssh_config says of it.

use super::parse_values::{PercentTokens, jump_list, number, parse_jump, seconds};
use super::proxy::{self, ProxyBastion};
use super::rules::{auth, host_key_rules};
use super::{ResolveError, tilde};
use crate::settings::ConnectionSettings;
use crate::ssh_config::{self, ConfigFile, ConfigQuery, SshConfigOptions};
use crate::target::{AddressFamily, AlgorithmLists, SshHop};
use std::path::Path;
use std::time::Duration;

/// Bastions that need bastions: deeper is a loop.
const MAX_HOPS: usize = 8;

/// Builds the hops from the host backwards.
pub(super) struct HopBuilder<'a> {
    settings: &'a ConnectionSettings,
    config_file: Option<&'a Path>,
    pub(super) hops: Vec<SshHop>,
    pub(super) unhonoured: Vec<String>,
}

impl<'a> HopBuilder<'a> {
    pub(super) fn new(settings: &'a ConnectionSettings, config_file: Option<&'a Path>) -> Self {
        Self {
            settings,
            config_file,
            hops: Vec::new(),
            unhonoured: Vec::new(),
        }
    }

    /// Adds everything that leads to `alias`, then `alias` itself, and returns its options. `jumps` overrides its own ProxyJump
    /// and ProxyCommand.
    pub(super) fn add(
        &mut self,
        alias: &str,
        mut options: SshConfigOptions,
        jumps: Option<&[String]>,
        depth: usize,
    ) -> Result<SshConfigOptions, ResolveError> {
        if depth > MAX_HOPS {
            let hint = "the bastions probably form a loop: set `ProxyJump none` for the first one";
            return Err(ResolveError(
                format!("more than {MAX_HOPS} bastions on the way to {alias}"),
                vec![hint.to_owned()],
            ));
        }
        self.read_files(alias, &mut options)?;
        self.unhonoured.append(&mut options.unhonoured);
        let mut hop = self.hop(alias, &options, depth > 0)?;

        let own = options.first_argument("proxyjump").map(jump_list);
        let jumps = jumps.or(own.as_deref()).unwrap_or_default();
        if let Some((last, rest)) = jumps.split_last() {
            let (name, set) = parse_jump(last)?;
            let mut jump_options = SshConfigOptions::default();
            for (keyword, value) in set {
                jump_options.set(keyword, vec![value]);
            }
            let explicit = (!rest.is_empty()).then_some(rest);
            self.add(&name, jump_options, explicit, depth + 1)?;
        } else if let Some(template) = options.unless_none("proxycommand") {
            self.add_proxy(template, &mut hop, depth)?;
        }
        self.hops.push(hop);
        Ok(options)
    }

    /// Gives `hop` its ProxyCommand. If that only forwards through a bastion which we can log in to, the bastion is added instead:
    /// that needs no ssh program, shares one connection among hosts, and can ask for a passphrase or about a host key.
    fn add_proxy(
        &mut self,
        template: &str,
        hop: &mut SshHop,
        depth: usize,
    ) -> Result<(), ResolveError> {
        let Some(command) = proxy::expand_command(template, hop, self.settings)? else {
            self.unhonoured.push("this ProxyCommand".to_owned());
            return Ok(());
        };
        if let Some(ProxyBastion {
            alias,
            options,
            config_file,
        }) = proxy::find_bastion(&command.line, hop)
        {
            let mut way = HopBuilder::new(self.settings, config_file.as_deref());
            way.add(&alias, options, None, depth + 1)?;
            if way.unhonoured.is_empty() {
                self.hops.append(&mut way.hops);
                return Ok(());
            }
        }
        hop.proxy = Some(command);
        Ok(())
    }

    pub(super) fn read_files(
        &self,
        alias: &str,
        options: &mut SshConfigOptions,
    ) -> Result<(), ResolveError> {
        let settings = self.settings;
        let query = ConfigQuery {
            original: alias,
            local_user: &settings.local_user,
            home: &settings.home,
        };
        let user_folder = settings.home.join(".ssh");
        let system = &settings.system_ssh_config;
        let files = match self.config_file.or(settings.ssh_config.as_deref()) {
            Some(file) if file.as_os_str() == "none" => Vec::new(),
            Some(file) => vec![ConfigFile {
                path: tilde(&file.to_string_lossy(), &settings.home),
                is_required: true,
                folder: user_folder,
            }],
            None => vec![
                ConfigFile {
                    path: user_folder.join("config"),
                    is_required: false,
                    folder: user_folder,
                },
                ConfigFile {
                    path: system.clone(),
                    is_required: false,
                    folder: system.parent().unwrap_or(Path::new("/")).to_owned(),
                },
            ],
        };
        Ok(ssh_config::read(&files, &query, options)?)
    }

    pub(super) fn hop(
        &mut self,
        alias: &str,
        options: &SshConfigOptions,
        is_bastion: bool,
    ) -> Result<SshHop, ResolveError> {
        let settings = self.settings;
        let user = options
            .first_argument("user")
            .unwrap_or(&settings.local_user)
            .to_owned();
        let port = number(options, "port", 22)?;
        let mut tokens = PercentTokens {
            alias,
            address: alias.to_owned(),
            port,
            user: &user,
            settings,
            unknown: Vec::new(),
        };
        let address = match options.first_argument("hostname") {
            Some(text) => tokens.expand(text),
            None => alias.to_owned(),
        };
        tokens.address.clone_from(&address);
        let hop = SshHop {
            alias: alias.to_owned(),
            auth: auth(options, &mut tokens),
            host_key: host_key_rules(options, &mut tokens, is_bastion)?,
            algorithms: AlgorithmLists {
                ciphers: options.first_argument("ciphers").map(str::to_owned),
                macs: options.first_argument("macs").map(str::to_owned),
                kex: options.first_argument("kexalgorithms").map(str::to_owned),
                host_keys: options
                    .first_argument("hostkeyalgorithms")
                    .map(str::to_owned),
            },
            family: match options.first_argument("addressfamily") {
                Some("inet") => Some(AddressFamily::V4),
                Some("inet6") => Some(AddressFamily::V6),
                _ => None,
            },
            connect_timeout: seconds(options, "connecttimeout")?
                .unwrap_or(settings.connect_timeout),
            alive_interval: seconds(options, "serveraliveinterval")?
                .unwrap_or(Duration::from_secs(15)),
            alive_count: number(options, "serveralivecountmax", 3)?,
            address,
            port,
            user: user.clone(),
            proxy: None,
        };
        self.unhonoured.append(&mut tokens.unknown);
        if hop.auth.methods.is_empty() {
            self.unhonoured
                .push("a login without a key or a password".to_owned());
        }
        Ok(hop)
    }
}
