//! `kopsrun backup create`: creates a complete backup set.

use super::{begin, finish, hosts};
use crate::backup::BackupSet;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::encryption_args::{EncryptionArgs, KeyChoice};
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::cli::run_record;
use crate::facts::{backup_catalog, cluster_identity};
use crate::step_engine::cluster_site::ClusterSite;
use crate::step_engine::wording::count_of;
use crate::tools::backup;
use clap::Args;

const EXAMPLES: &str = "\
Examples:
  kopsrun backup create -i inventory.yml
  kopsrun backup create -i inventory.yml --recipient age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p
  kopsrun backup create -i inventory.yml --passphrase-file ~/.backup-passphrase
  kopsrun backup create -i inventory.yml --store sftp://backup1/srv/sets --store s3://backups/prod?region=eu-central-1
  kopsrun backup drill -i inventory.yml

A backup set contains an etcd snapshot and an archive of each node. An archive
has the certificates and keys, etcd settings and service, static pod manifests,
kubeconfigs and every file that the API server's flags name. The set is
compressed, and is listed only after it has been read back.

A backup set contains private keys, so it is encrypted unless you give --plain.
On a terminal, you are asked once how. Otherwise a key is created in
~/.local/state/kopsrun/backup-key. Keep a copy of it outside the controller.

The set is copied to the stores (--store, or the inventory variable
kopsrun_stores) and read back from there.";

/// Back up etcd and all certificates, keys and settings
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct CreateBackupArgs {
    #[command(flatten)]
    encryption: EncryptionArgs,
    /// Also archive this file or directory of the nodes (can be repeated)
    #[arg(long = "path", value_name = "PATH")]
    more: Vec<String>,
    /// Accept a cluster that was created again with the old CAs
    #[arg(long)]
    other_cluster: bool,
    #[command(flatten)]
    operation: OperationArgs,
}

pub(super) fn run(args: &CreateBackupArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let site = args.operation.site_with_hosts(context)?;
    let hosts = hosts(&site, &args.operation)?;
    let key = args.encryption.choose_key(&args.operation, context)?;
    let record = begin("backup create", &args.operation, context)?;

    block_on(context, async {
        let replaces_key = matches!(key, KeyChoice::New(_))
            && !context.interactive
            && has_sets_of_other_keys(&site).await;

        let taken = async {
            if args.other_cluster {
                Box::pin(cluster_identity::forget_lost_cluster(&site)).await?;
            }
            let what = backup::CreateBackupOptions {
                hosts,
                more: args.more.clone(),
                seal: key.encryption(&record)?,
            };
            backup::create(&site, &what, &record).await
        };
        let taken = run_record::stop_at_signal(&site, &record, context, taken).await;
        let code = finish(context, &record, &site.places(), taken, |set| {
            sentence(set, &key)
        })
        .await?;

        if code == 0 && replaces_key {
            let file = context.backup_key().identity_file();
            let why = format!(
                "the backup set was copied, but only the new key {} opens it, and the store has sets of another key",
                file.display()
            );
            return Err(CliFailure::new(ExitKind::Failed, why)
                .hint("copy the key to a place outside the controller and the cluster")
                .hint("where each run begins with an empty home directory, as in a container, give --recipient KEY"));
        }
        Ok(code)
    })
}

/// Returns whether a store has encrypted sets. If the key is new, that indicates a job that loses
/// its key after each run. Unreadable sets count too, such as those that another controller signed.
async fn has_sets_of_other_keys(site: &ClusterSite) -> bool {
    let listed = backup_catalog::list_locations(&site.places()).await;
    let listings = listed.map(|(listings, _)| listings).unwrap_or_default();
    listings
        .iter()
        .filter(|listing| listing.store.is_some())
        .any(|listing| {
            let mut sets = listing.found.sets.iter();
            !listing.found.damaged.is_empty() || sets.any(|set| set.manifest.encryption().is_some())
        })
}

/// Describes a new backup set for the final message of the run.
fn sentence(set: &BackupSet, key: &KeyChoice) -> String {
    let manifest = &set.manifest;
    let size: u64 = manifest.stored.iter().map(|s| s.size).sum();
    let keys = manifest.snapshot.as_ref().map_or_else(String::new, |s| {
        format!(
            "{} at revision {}, ",
            count_of(s.summary.keys, "key"),
            s.summary.revision
        )
    });
    format!(
        "{keys}{}, {:.1} MiB, {}; read back: {}",
        count_of(manifest.nodes.len(), "node"),
        size as f64 / 1_048_576.0,
        key.describe(),
        set.dir.display()
    )
}
