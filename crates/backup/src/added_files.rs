//! Files that the controller adds to a node's archive. There they are hashed, encrypted and copied with everything else.

use std::collections::BTreeMap;
use std::io;

/// Maps a node's name to the absolute paths and contents of its added files.
pub type AddedFiles = BTreeMap<String, Vec<(String, Vec<u8>)>>;

/// Encodes the files as tar entries, without the end-of-archive marker. They go before the node's
/// own entries, because readers take the first entry with a given name.
pub(super) fn encode_entries(files: &[(String, Vec<u8>)]) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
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
    Ok(std::mem::take(builder.get_mut()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive;

    #[test]
    fn added_files_are_readable_beside_the_nodes_files() {
        let encode =
            |name: &str| encode_entries(&[(name.to_owned(), name.into())]).expect("encoded");
        let tar = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(tar.path(), [encode("/added"), encode("/etc/own")].concat())
            .expect("written");

        assert_eq!(archive::entries(tar.path()).expect("a tar").len(), 2);
        let own = archive::content(tar.path(), "/etc/own").expect("there");
        assert_eq!(own.expose(), b"/etc/own");
    }
}
