//! Files that the controller adds to a node's archive. There they are hashed, encrypted and copied with everything else.

use super::archive;
use super::backup_set::private_file;
use super::error::BackupError;
use super::manifest::NodeArchive;
use kopsrun_safe_types::foreign::JoinName;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// Maps a node's name to the absolute paths and contents of its added files.
pub type AddedFiles = BTreeMap<String, Vec<(String, Vec<u8>)>>;

/// Rewrites the archives in `dir`, and updates their manifest entries.
pub(super) fn add_files(
    dir: &Path,
    nodes: &mut [NodeArchive],
    added: &AddedFiles,
) -> Result<(), BackupError> {
    for node in nodes {
        let Some(files) = added.get(&node.node) else {
            continue;
        };
        let (path, part) = (
            dir.entry(&node.archive),
            dir.entry(format!("{}.part", node.archive)),
        );
        prepend_entries(&path, files, private_file(&part)?)
            .and_then(|()| fs::rename(&part, &path))
            .map_err(BackupError::io(&part))?;
        (node.sha256, node.size) = archive::digest(&path).map_err(BackupError::io(&path))?;
        node.files = archive::entries(&path).map_err(BackupError::io(&path))?;
    }
    Ok(())
}

/// The new entries go first, because readers take the first entry with a given name.
fn prepend_entries(tar: &Path, files: &[(String, Vec<u8>)], into: File) -> io::Result<()> {
    let mut builder = tar::Builder::new(into);
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(
            &mut header,
            path.trim_start_matches('/'),
            content.as_slice(),
        )?;
    }
    io::copy(&mut File::open(tar)?, builder.get_mut())?;
    builder.into_inner()?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_files_are_readable_beside_the_nodes_files() {
        let dir = tempfile::tempdir().expect("a directory");
        let [empty, first, second] = ["empty", "first", "second"].map(|name| dir.path().join(name));
        fs::write(&empty, "").expect("written");
        for (from, name, to) in [(&empty, "/etc/own", &first), (&first, "/added", &second)] {
            let files = [(name.to_owned(), name.into())];
            prepend_entries(from, &files, File::create(to).expect("a file")).expect("written");
        }
        assert_eq!(archive::entries(&second).expect("a tar").len(), 2);
        let own = archive::content(&second, "/etc/own").expect("there");
        assert_eq!(own.expose(), b"/etc/own");
    }
}
