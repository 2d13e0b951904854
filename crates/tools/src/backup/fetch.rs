//! `backup fetch`: writes the decrypted files of a set into a directory.

use crate::backup::snapshot;
use kopsrun_backup::{BackupSet, DecryptionKeys};
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Writes the archives of `nodes` into `to`. If `nodes` is empty, writes all archives and the
/// snapshot. Existing files are never replaced.
pub fn fetch(
    set: &BackupSet,
    to: &Path,
    nodes: &[String],
    keys: &DecryptionKeys,
) -> Result<Vec<PathBuf>, OperationError> {
    let failed =
        |path: &Path, error: io::Error| OperationError::new(format!("{}: {error}", path.display()));
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(to)
        .map_err(|e| failed(to, e))?;

    let mut written = Vec::new();
    let mut put = |name: &str, from: &Path| {
        let path = to.entry(name);
        copy(from, &path).map_err(|e| failed(&path, e))?;
        written.push(path);
        Ok::<_, OperationError>(())
    };

    if nodes.is_empty()
        && let Some(snapshot_manifest) = &set.manifest.snapshot
    {
        let opened = snapshot::open(set, snapshot_manifest, keys)?;
        put(&snapshot_manifest.file, opened.path())?;
    }

    let nodes: Vec<_> = if nodes.is_empty() {
        set.manifest
            .nodes
            .iter()
            .map(|archive| &archive.node)
            .collect()
    } else {
        nodes.iter().collect()
    };
    for node in nodes {
        let (opened, archive) = set.read_verified_archive(node, keys)?;
        put(&archive.archive, opened.path())?;
    }
    Ok(written)
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let mut into = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(to)?;
    io::copy(&mut File::open(from)?, &mut into)?;
    into.sync_all()
}
