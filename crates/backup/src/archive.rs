//! Lists a node's tar archive, and reads single files from it.

use super::certificate::CertificateInfo;
use super::manifest::{EntryKind, FileEntry};
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Component, Path};
use tar::{Archive, Entry, EntryType};

/// A file with more bytes than this is not parsed as a certificate.
const MAX_CERTIFICATE: u64 = 1 << 20;

/// Returns the hexadecimal SHA-256 of a whole file, and its size.
///
/// # Errors
/// The file can't be read.
pub fn digest(path: &Path) -> io::Result<(String, u64)> {
    let mut file = File::open(path)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 1 << 16];
    let mut size = 0;
    loop {
        let count = file.read(&mut buffer)?;
        if count == 0 {
            return Ok((hex::encode(hasher.finalize()), size));
        }
        hasher.update(&buffer[..count]);
        size += count as u64;
    }
}

/// Lists the entries in the archive's order, except those of [`list_unprintable`].
///
/// # Errors
/// The archive can't be read, or an entry has an invalid path.
pub fn entries(path: &Path) -> io::Result<Vec<FileEntry>> {
    let mut archive = Archive::new(File::open(path)?);
    archive
        .entries()?
        .filter_map(|entry| entry.and_then(read).transpose())
        .collect()
}

/// Returns the paths that have a control character, such as a line break. These files stay in the
/// archive, but no manifest lists them, because their names would reach terminals and scripts.
pub(super) fn list_unprintable(path: &Path) -> io::Result<Vec<String>> {
    let mut paths = Vec::new();
    for entry in Archive::new(File::open(path)?).entries_with_seek()? {
        let path = absolute(&entry?.path()?)?;
        if is_unprintable(&path) {
            paths.push(path);
        }
    }
    Ok(paths)
}

fn is_unprintable(path: &str) -> bool {
    path.contains(char::is_control)
}

/// Returns the content of one file of the archive, by its absolute path on the node.
///
/// # Errors
/// The archive can't be read, has an invalid path, or lacks the file ([`io::ErrorKind::NotFound`]).
pub fn content(archive: &Path, path: &str) -> io::Result<Secret<Vec<u8>>> {
    let mut archive = Archive::new(File::open(archive)?);
    for entry in archive.entries()? {
        let mut entry = entry?;
        if absolute(&entry.path()?)? == path && entry.header().entry_type().is_file() {
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            return Ok(Secret::new(bytes));
        }
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        format!("{path} is not in the archive"),
    ))
}

/// Describes one entry. Returns `None` unless it is a file, a directory or a symbolic link with a printable path.
fn read(mut entry: Entry<'_, File>) -> io::Result<Option<FileEntry>> {
    let header = entry.header().clone();
    let kind = match header.entry_type() {
        EntryType::Regular | EntryType::Continuous => EntryKind::File,
        EntryType::Directory => EntryKind::Directory,
        EntryType::Symlink => EntryKind::Link,
        _ => return Ok(None),
    };
    let path = absolute(&entry.path()?)?;
    if is_unprintable(&path) {
        return Ok(None);
    }

    let target = match kind {
        EntryKind::Link => entry.link_name()?.map(|t| t.to_string_lossy().into_owned()),
        _ => None,
    };

    let mut sha256 = String::new();
    let mut certificate = None;
    if kind == EntryKind::File {
        let mut bytes = Vec::new();
        let mut hasher = Sha256::new();
        Read::by_ref(&mut entry)
            .take(MAX_CERTIFICATE)
            .read_to_end(&mut bytes)?;
        hasher.update(&bytes);
        certificate = CertificateInfo::read(&bytes);
        // The bytes may be a private key, so they are wiped.
        drop(Secret::new(bytes));
        io::copy(&mut entry, &mut FileHash(&mut hasher))?;
        sha256 = hex::encode(hasher.finalize());
    }

    let name = |name: Option<&[u8]>, id: u64| match name.map(String::from_utf8_lossy) {
        Some(name) if !name.is_empty() => name.into_owned(),
        _ => id.to_string(),
    };
    Ok(Some(FileEntry {
        path: HostPath::new(&path).ok_or_else(|| invalid_path_error(&path))?,
        kind,
        size: header.size()?,
        sha256,
        mode: format!("{:04o}", header.mode()? & 0o7777),
        owner: name(header.username_bytes(), header.uid()?),
        group: name(header.groupname_bytes(), header.gid()?),
        target,
        certificate,
    }))
}

fn invalid_path_error(path: &str) -> io::Error {
    let message = format!("{path:?} is not a valid file path for a backup");
    io::Error::new(io::ErrorKind::InvalidData, message)
}

struct FileHash<'a>(&'a mut Sha256);

impl io::Write for FileHash<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Turns `etc/ssl/x` or `/etc/ssl/x` into `/etc/ssl/x`. A path with `..` is refused.
fn absolute(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => {
                text.push('/');
                text.push_str(&name.to_string_lossy());
            }
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{} points outside the archive", path.display()),
                ));
            }
        }
    }
    Ok(text)
}
