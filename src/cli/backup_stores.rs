//! The stores for copies of backup sets: from the command line, or else from the inventory.

use super::connection_pool;
use super::context::CommandContext;
use super::failure::{CliFailure, ExitKind};
use super::operation_args::OperationArgs;
use super::stderr_progress::StderrProgress;
use crate::backup::store::{
    AwsSources, BackupStore, BucketSettings, DirectoryStore, MountRecord, S3Store, SftpLogin,
    SftpStore, StoreLocation,
};
use crate::connection::{ConnectionPool, ConnectionTarget, HostLink};
use crate::language::inventory::Inventory;
use crate::language::value::Value;
use crate::step_engine::cluster_site::BackupLocations;
use crate::step_engine::{OperationError, groups, variables};
use crate::tools::backup::backup_locations;
use std::path::Path;
use std::sync::Arc;

/// The variable of the group `all` that names one store or a list of stores.
pub(crate) const VARIABLE: &str = variables::KOPSRUN_STORES.name();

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
                let sources = AwsSources {
                    in_url: settings,
                    environment: Arc::clone(&context.environment),
                    home: context.home.clone(),
                };
                let bucket = BucketSettings {
                    bucket,
                    prefix,
                    sources,
                };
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
