//! Replaces the damaged files of a set on the controller by intact ones from the stores.

use super::remote_sets::{contains, download_file, download_verification, find_damaged};
use super::{BackupStore, DirectoryStore};
use crate::UnpackDirectory;
use crate::backup_set::BackupSet;
use crate::error::BackupError;
use kopsrun_journal::EventSink;
use kopsrun_safe_types::foreign::JoinName;
use std::sync::Arc;

/// Reads the set, and takes each damaged file from the first store that has it intact. A file that
/// no store can supply stays as it is. `sink` is warned of both.
///
/// # Errors
/// The controller's directory of sets can't be read.
pub async fn repair(
    set: &BackupSet,
    stores: &[Arc<dyn BackupStore>],
    sink: &dyn EventSink,
) -> Result<(), BackupError> {
    if stores.is_empty() {
        return Ok(());
    }
    let name = &set.manifest.set;
    let here = DirectoryStore::new(set.directory.path.clone());
    let damaged = find_damaged(&here, set).await;
    let mut damaged = damaged.map_err(BackupError::io(&set.dir))?;

    for store in stores.iter().map(Arc::as_ref) {
        if damaged.is_empty() {
            break;
        }
        let result = async {
            if !contains(store, name).await? {
                return Ok(());
            }
            let scratch = UnpackDirectory::create_in(&set.directory.path, ".open-")?;
            for (file, why) in std::mem::take(&mut damaged) {
                let replaced = async {
                    let new = scratch.path().entry(&file.name);
                    download_file(store, &set.manifest, &file, &new, None).await?;
                    let path = set.dir.entry(&file.name);
                    std::fs::rename(&new, &path).map_err(BackupError::io(&path))
                };
                let damage = format!("{name}/{} is damaged on the controller ({why})", file.name);
                match replaced.await {
                    Ok(()) => sink.warn(
                        None,
                        format!("{damage}, and was repaired from {}", store.name()),
                    ),
                    Err(error) => {
                        sink.warn(None, format!("{damage}, and can't be repaired: {error}"));
                        damaged.push((file, why));
                    }
                }
            }
            // The damage may have cost the set its verification.
            if damaged.is_empty() {
                download_verification(store, name, &set.directory.signer, &set.dir).await?;
            }
            Ok::<_, BackupError>(())
        };
        if let Err(error) = result.await {
            sink.warn(
                None,
                format!("{name} is damaged on the controller, and a store can't be read: {error}"),
            );
        }
    }
    Ok(())
}
