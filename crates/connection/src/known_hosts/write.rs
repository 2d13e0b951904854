//! Writing keys down: under a lock, through a temporary file, so that no reader ever sees half a file.

use super::line::{HostPatterns, fields, hashed_name};
use host::files::FileAttributes;
use russh::keys::PublicKey;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Adds a line for `name` unless there is one with this key. Devices (`/dev/null`) are left alone.
pub(crate) fn append(file: &Path, name: &str, key: &PublicKey, hash: bool) -> io::Result<()> {
    edit(file, |text| {
        if contains_key(text, name, key) {
            return None;
        }
        let mut text = text.to_owned();
        push_line(&mut text, name, key, hash);
        Some(text)
    })
}

/// Makes `key` the only one for `name`: other lines lose the name, in all `files`; the first file gets the key.
/// Patterns and lines with a marker stay.
pub(crate) fn replace(
    files: &[PathBuf],
    name: &str,
    key: &PublicKey,
    hash: bool,
) -> io::Result<()> {
    for (index, file) in files.iter().enumerate() {
        if index > 0 && !file.exists() {
            continue;
        }
        edit(file, |text| {
            let mut kept: String = text
                .lines()
                .filter_map(|line| remove_name(line, name))
                .collect();
            if index == 0 {
                push_line(&mut kept, name, key, hash);
            }
            Some(kept)
        })?;
    }
    Ok(())
}

/// The line without the name; None when nothing is left of it.
fn remove_name(line: &str, name: &str) -> Option<String> {
    let whole = Some(format!("{line}\n"));
    let Some(found) = fields(line).filter(|f| f.marker.is_none()) else {
        return whole;
    };
    match HostPatterns::parse(found.names) {
        None => whole,
        Some(HostPatterns::Patterns(_)) => {
            let rest: Vec<_> = found
                .names
                .split(',')
                .filter(|n| !n.eq_ignore_ascii_case(name))
                .collect();
            if rest.iter().all(|n| n.starts_with('!')) {
                return None;
            }
            if rest.len() == found.names.split(',').count() {
                return whole;
            }
            Some(format!("{} {}\n", rest.join(","), found.rest))
        }
        Some(HostPatterns::Hashed { .. }) => {
            let line_is_for = super::KnownHostsLine::parse(line, Path::new(""), 0)
                .is_some_and(|l| l.is_for(name));
            if line_is_for { None } else { whole }
        }
    }
}

fn contains_key(text: &str, name: &str, key: &PublicKey) -> bool {
    text.lines()
        .filter_map(|line| super::KnownHostsLine::parse(line, Path::new(""), 0))
        .any(|line| {
            line.marker.is_none() && line.is_for(name) && line.key.key_data() == key.key_data()
        })
}

fn push_line(text: &mut String, name: &str, key: &PublicKey, hash: bool) {
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    let bare = PublicKey::new(key.key_data().clone(), "");
    let key = bare.to_openssh().unwrap_or_default();
    let name = if hash {
        hashed_name(name)
    } else {
        name.to_owned()
    };
    text.push_str(&format!("{name} {key}\n"));
}

/// Replaces the content of a file by what `change` makes of it, if it makes something.
fn edit(file: &Path, change: impl FnOnce(&str) -> Option<String>) -> io::Result<()> {
    // A symbolic link stays one: its target is replaced.
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let folder = file
        .parent()
        .filter(|p| !p.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    if !folder.exists() {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(folder)?;
    }
    let is_new = match fs::metadata(&file) {
        Ok(metadata) if !metadata.is_file() => return Ok(()),
        Ok(_) => false,
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(error),
    };
    // Locked is the folder: the file itself is another one after every change.
    let lock = File::open(folder)?;
    lock.lock()?;
    let old = match fs::read(&file) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    let Some(new) = change(&old).filter(|new| *new != old) else {
        return Ok(());
    };
    if is_new {
        host::files::put(&file, new.as_bytes(), 0o600)
    } else {
        host::files::write(&file, new.as_bytes(), FileAttributes::default())
    }
}
