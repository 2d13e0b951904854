//! The route that ssh_config has for one alias, for the other hosts of its cluster.

use super::hops::HopBuilder;
use super::{ResolveError, TargetResolver};
use crate::error::LinkError;
use crate::settings::ConnectionSettings;
use crate::ssh_config::SshConfigOptions;

/// A name that only the patterns for all hosts match.
const ANY_HOST: &str = "any-host.invalid";

/// What says how to reach a host and to log in, but not which host it is. The keywords of one group are decided together.
const ROUTE_KEYWORDS: [&[&str]; 11] = [
    &["ProxyJump", "ProxyCommand"],
    &["IdentityFile"],
    &["CertificateFile"],
    &["IdentitiesOnly"],
    &["IdentityAgent"],
    &["PKCS11Provider"],
    &["PreferredAuthentications"],
    &["GSSAPIAuthentication"],
    &["UserKnownHostsFile"],
    &["BindAddress"],
    &["BindInterface"],
];

/// What a host at a bare address needs, so that it is reached as the alias is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedRoute {
    pub user: String,
    /// ssh_config or an option gives the address a port.
    pub has_own_port: bool,
    /// Words for `ansible_ssh_common_args`, quoted for it.
    pub args: Vec<String>,
}

impl SharedRoute {
    /// Takes from `alias` what ssh_config doesn't say of `address` itself.
    pub fn resolve(
        alias: &str,
        address: &str,
        settings: &ConnectionSettings,
    ) -> Result<Self, LinkError> {
        let read = |name| read_options(name, settings).map_err(|fault| fault.into_error(name));
        let of_alias = read(alias)?;
        let of_address = read(address)?;
        let of_any = read(ANY_HOST)?;
        let is_own = |options: &SshConfigOptions, keyword: &str| {
            let keyword = keyword.to_ascii_lowercase();
            options.occurrences(&keyword) != of_any.occurrences(&keyword)
        };

        let mut args = Vec::new();
        for group in ROUTE_KEYWORDS {
            if group.iter().any(|keyword| is_own(&of_address, keyword)) {
                continue;
            }
            for keyword in group.iter().filter(|keyword| is_own(&of_alias, keyword)) {
                let occurrences = of_alias.occurrences(&keyword.to_ascii_lowercase()).iter();
                for option in occurrences.filter_map(|values| format_option(keyword, values)) {
                    args.extend(["-o".to_owned(), host::words::quote(&option)]);
                }
            }
        }

        let with_user = if is_own(&of_address, "user") {
            &of_address
        } else {
            &of_alias
        };
        let user = with_user.first_argument("user");
        Ok(Self {
            user: user.unwrap_or(&settings.local_user).to_owned(),
            has_own_port: is_own(&of_address, "port"),
            args,
        })
    }
}

fn read_options(
    name: &str,
    settings: &ConnectionSettings,
) -> Result<SshConfigOptions, ResolveError> {
    let resolver = TargetResolver {
        name,
        vars: &|_| None,
        settings,
    };
    let wanted = resolver.inventory_connection()?;
    let mut options = wanted.first_options();
    HopBuilder::new(settings, wanted.raw.config_file.as_deref())
        .read_files(&wanted.host, &mut options)?;
    Ok(options)
}

/// Returns `None` for a ProxyCommand without `%h`, which would lead every host to the same machine.
fn format_option(keyword: &str, values: &[String]) -> Option<String> {
    if keyword == "ProxyCommand" {
        let command = values.first()?;
        let is_for_any_host = command.contains("%h") || command == "none";
        return is_for_any_host.then(|| format!("{keyword}={command}"));
    }
    let quote = |value: &String| {
        if value.contains(' ') {
            format!("\"{value}\"")
        } else {
            value.clone()
        }
    };
    let quoted: Vec<_> = values.iter().map(quote).collect();
    Some(format!("{keyword}={}", quoted.join(" ")))
}
