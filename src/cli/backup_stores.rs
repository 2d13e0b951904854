//! The stores for copies of backup sets: from the command line, or else from the inventory.

use super::connection_pool;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::OperationArgs;
use super::stderr_progress::StderrProgress;
use crate::backup::store::{
    BackupStore, BucketSettings, DirectoryStore, MountRecord, S3Store, SftpLogin, SftpStore,
    StoreLocation,
};
use crate::connection::{ConnectionPool, ConnectionTarget, HostLink};
use crate::language::inventory::Inventory;
use crate::language::value::Value;
use crate::step_engine::cluster_site::BackupLocations;
use crate::step_engine::{OperationError, groups};
use crate::tools::backup::backup_locations;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The variable of the group `all` that names one store or a list of stores.
pub(crate) const VARIABLE: &str = "kopsrun_stores";

/// A function that returns the connection to the host of an SFTP store.
type StoreRoute<'a> = dyn Fn(&SftpLogin) -> Result<HostLink, CliFailure> + 'a;

/// Opens the named stores. `reach` provides the connections to the hosts of SFTP stores.
pub(crate) fn open(
    names: &[String],
    reach: &StoreRoute<'_>,
    context: &CommandContext,
) -> Result<Vec<Arc<dyn BackupStore>>, CliFailure> {
    let open_store = |text: &String| {
        let text = context.path(Path::new(text));
        let place = StoreLocation::parse(&text.to_string_lossy(), &context.directory)
            .map_err(|why| CliFailure::new(ExitKind::Input, why))?;
        let name = place.to_string();
        let mount = MountRecord::in_state(&context.state(), &name);

        let store: Box<dyn BackupStore> = match place {
            StoreLocation::Directory(path) => {
                Box::new(DirectoryStore::with_mount(path, Some(mount)))
            }
            StoreLocation::Sftp { login, path } => {
                Box::new(SftpStore::new(name, reach(&login)?, path, mount))
            }
            StoreLocation::S3 {
                bucket,
                prefix,
                settings,
            } => {
                let settings = aws(&settings, context);
                let bucket = settings.map(|(settings, authorities)| BucketSettings {
                    bucket,
                    prefix,
                    settings,
                    authorities,
                });
                Box::new(S3Store::new(name, bucket))
            }
        };
        Ok(context
            .store_watches
            .limit_time(&text.to_string_lossy(), store))
    };

    names.iter().map(open_store).collect()
}

/// Returns the connection variable `name` as the URL of an SFTP store sets it, or `None` if it doesn't.
pub(super) fn find_login_variable(login: &SftpLogin, name: &str) -> Option<String> {
    match name {
        "ansible_user" => login.user.clone(),
        "ansible_port" => login.port.map(|port| port.to_string()),
        _ => None,
    }
}

/// Returns the connection to a store's host that is in no inventory. Like ssh, it reads `~/.ssh/config`.
pub(super) fn link_outside_host(
    login: &SftpLogin,
    pool: &ConnectionPool,
) -> Result<HostLink, CliFailure> {
    let variable = |name: &str| find_login_variable(login, name);
    let host = login.host.trim_matches(['[', ']']);
    let target = ConnectionTarget::resolve(host, &variable, pool.settings());
    Ok(pool.lazy_link(&target.map_err(OperationError::from)?))
}

/// Hides the hosts of these SFTP stores from the cluster's commands, unless they have a role in the cluster.
pub(super) fn hide_store_hosts(inventory: &Inventory, names: &[String]) -> Arc<Inventory> {
    let mut hosts = Vec::new();
    for name in names {
        if let Ok(StoreLocation::Sftp { login, .. }) = StoreLocation::parse(name, Path::new("")) {
            let own = inventory.groups_of(&login.host);
            if !own.iter().any(|group| groups::is_cluster_group(group)) {
                hosts.push(login.host);
            }
        }
    }
    Arc::new(inventory.with_hidden_hosts(hosts))
}

/// Returns the store names in the value of [`VARIABLE`]. The list is empty if it is not set.
pub(crate) fn names(value: Option<Value>) -> Vec<String> {
    match value {
        None | Some(Value::None | Value::Undefined(_)) => Vec::new(),
        Some(Value::List(list)) => {
            let list = list
                .read()
                .unwrap_or_else(std::sync::PoisonError::into_inner);
            list.iter().map(Value::to_text).collect()
        }
        Some(name) => vec![name.to_text()],
    }
}

impl OperationArgs {
    /// Resolves `latest` to the name of the newest backup set that has a snapshot, and returns any
    /// other name unchanged. With an inventory, only the sets of its cluster are considered.
    pub(crate) fn resolve_set(
        &self,
        typed: &str,
        context: &CommandContext,
    ) -> Result<String, CliFailure> {
        self.resolve_set_among(typed, backup_locations::LatestScope::Backups, context)
    }

    /// Does the work of [`Self::resolve_set`] for the sets in `scope`.
    pub(crate) fn resolve_set_among(
        &self,
        typed: &str,
        scope: backup_locations::LatestScope,
        context: &CommandContext,
    ) -> Result<String, CliFailure> {
        if typed != "latest" {
            return Ok(typed.to_owned());
        }

        let has_inventory = !context.named_sources(&self.hosts).is_empty();
        let site = has_inventory.then(|| self.site(context)).transpose()?;
        let places = self.places(context)?;
        super::block_on(context, async {
            let site = site.as_ref();
            Ok(backup_locations::require_latest(&places, site, scope, &StderrProgress).await?)
        })
    }

    pub(crate) fn resolve_sets(
        &self,
        typed: &[String],
        context: &CommandContext,
    ) -> Result<Vec<String>, CliFailure> {
        typed
            .iter()
            .map(|name| self.resolve_set(name, context))
            .collect()
    }

    /// Returns the locations of backup sets, for commands that also work without an inventory.
    pub(crate) fn places(&self, context: &CommandContext) -> Result<BackupLocations, CliFailure> {
        if !context.named_sources(&self.hosts).is_empty() {
            return Ok(self.site(context)?.places());
        }

        let reach = |login: &SftpLogin| {
            link_outside_host(login, &connection_pool::pool(&self.connection, context)?)
        };
        Ok(BackupLocations {
            here: self.backups(context),
            stores: open(&self.stores, &reach, context)?,
        })
    }
}

/// The S3 settings by lowercase variable name, and the content of the CA bundle if one is set.
type AwsSettings = (BTreeMap<String, String>, Option<Vec<u8>>);

/// The settings with which a profile gets its credentials in another way than from its own keys.
const OTHER_LOGINS: [&str; 5] = [
    "role_arn",
    "sso_session",
    "sso_start_url",
    "login_session",
    "credential_process",
];

/// Finds the S3 settings as the AWS tools do: in the environment, then in the files in `~/.aws`.
/// A profile, region or endpoint in the store's name (`named`) takes precedence.
fn aws(named: &BTreeMap<String, String>, context: &CommandContext) -> Result<AwsSettings, String> {
    let environment = context.environment.iter();
    let mut settings: BTreeMap<String, String> = environment
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .map(|(name, value)| (name.to_ascii_lowercase(), value.clone()))
        .collect();

    let profile = named.get("profile").map(String::as_str);
    let asked = profile.or_else(|| context.variable("AWS_PROFILE"));
    let files = profile_of(asked.unwrap_or("default"), context)?;
    if let Some(name) = asked
        && files.is_empty()
    {
        return Err(format!(
            "there is no profile '{name}' in the AWS config or credentials file"
        ));
    }

    if profile.is_some() || !settings.contains_key("aws_access_key_id") {
        for name in ["access_key_id", "secret_access_key", "session_token"] {
            settings.remove(&format!("aws_{name}"));
        }
    }
    let has_keys = settings.contains_key("aws_access_key_id");
    let has_role = asked.is_none() && settings.contains_key("aws_web_identity_token_file");
    let mut logins = OTHER_LOGINS.into_iter();
    // Without this refusal, the machine's own role would take the profile's place.
    if let Some(login) = logins.find(|name| files.contains_key(&format!("aws_{name}")))
        && !has_keys
        && !has_role
    {
        return Err(format!(
            "the AWS profile '{}' logs in with `{login}`, which kopsrun doesn't support; name no profile in the store's address, and give its keys in the environment: aws configure export-credentials --format env",
            asked.unwrap_or("default")
        ));
    }
    for (name, value) in files {
        // Don't mix credentials from the environment and from the files: they would not match.
        let is_secret = name.contains("key") || name.contains("token");
        if !(is_secret && has_keys) {
            settings.entry(name).or_insert(value);
        }
    }

    for (name, setting) in [
        ("region", "aws_region"),
        ("endpoint", "aws_endpoint_url_s3"),
    ] {
        if let Some(value) = named.get(name) {
            settings.insert(setting.to_owned(), value.clone());
        }
    }

    let authorities = settings.get("aws_ca_bundle").map(|file| {
        std::fs::read(context.path(Path::new(file))).map_err(|why| format!("{file}: {why}"))
    });
    Ok((settings, authorities.transpose()?))
}

/// Reads the settings of `profile` from the AWS credentials and config files. The keys are the
/// lowercase names of the corresponding environment variables.
fn profile_of(profile: &str, context: &CommandContext) -> Result<BTreeMap<String, String>, String> {
    const KNOWN: [&str; 6] = [
        "aws_access_key_id",
        "aws_secret_access_key",
        "aws_session_token",
        "region",
        "endpoint_url",
        "ca_bundle",
    ];

    let mut found = BTreeMap::new();
    for (variable, usual) in [
        ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
        ("AWS_CONFIG_FILE", ".aws/config"),
    ] {
        let named = context.variable(variable).map(PathBuf::from);
        let path = named.unwrap_or_else(|| context.home.join(usual));
        let text = match std::fs::read_to_string(&path) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            text => text.map_err(|why| format!("{}: {why}", path.display()))?,
        };

        let entries = super::config::ini::parse(&text, &path)
            .map_err(|fault| format!("{}: {}", path.display(), fault.message))?;
        for entry in entries {
            let section = entry.section.strip_prefix("profile ");
            if section.unwrap_or(&entry.section).trim() == profile
                && KNOWN
                    .iter()
                    .chain(&OTHER_LOGINS)
                    .any(|name| entry.key == *name)
            {
                let name = entry.key.trim_start_matches("aws_");
                found.entry(format!("aws_{name}")).or_insert(entry.value);
            }
        }
    }
    Ok(found)
}
