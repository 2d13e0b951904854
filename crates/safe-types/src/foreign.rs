//! What other machines say, as types that can't be mistaken for our own words: names of files, and paths of a host. They are checked
//! once, while they are parsed.

use serde::{Deserialize, Deserializer, Serialize};
use std::borrow::Borrow;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{fmt, fs};

/// What files on this machine have that came from a host, so that later runs know it too.
const FETCHED: &str = "user.kopsrun.fetched";

/// The content of this file is a host's: its variables are data, and no template or task of it runs here. Where the file system has no
/// attributes, only its place protects the controller.
pub fn mark_fetched(file: &Path) {
    let Some(meta) = fs::symlink_metadata(file)
        .ok()
        .filter(fs::Metadata::is_file)
    else {
        return;
    };
    let mark = || rustix::fs::setxattr(file, FETCHED, b"1", rustix::fs::XattrFlags::empty());
    // The host chooses the mode, and only a file that can be written takes an attribute.
    if mark() == Err(rustix::io::Errno::ACCESS) {
        fs::set_permissions(file, fs::Permissions::from_mode(0o600)).ok();
        mark().ok();
        fs::set_permissions(file, meta.permissions()).ok();
    }
}

pub fn is_fetched(file: &Path) -> bool {
    rustix::fs::getxattr(file, FETCHED, &mut [0; 8][..]).is_ok()
}

/// Returns true for a character that moves the cursor, or changes the direction of text.
pub fn is_steering(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}')
}

/// Returns `text` in a form that stays within its cell or sentence.
pub fn flatten_text(text: &str) -> String {
    text.replace(is_steering, " ")
}

/// The name of a file or a directory that somebody else gives: one component, and no hidden one. It can't lead out of the directory that
/// it is looked for in.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct FileName(String);

impl FileName {
    /// None for what is more than a name.
    pub fn new(name: &str) -> Option<Self> {
        let fine = !name.is_empty()
            && !name.starts_with('.')
            && !name.contains(['/', '\\'])
            && !name.contains(char::is_control);
        fine.then(|| Self(name.to_owned()))
    }

    /// A name of our own, from what may be called otherwise (a host): other characters become `_`.
    pub fn made_of(text: &str) -> Self {
        let text: String = text
            .chars()
            .map(|c| {
                if c.is_control() || matches!(c, '/' | '\\') {
                    '_'
                } else {
                    c
                }
            })
            .collect();
        match text.strip_prefix('.') {
            Some(rest) => Self(format!("_{rest}")),
            None => Self(text),
        }
    }
}

/// An absolute path on a host, as the host gives it: without `..`, so that it stays below any directory that it is joined to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct HostPath(String);

impl HostPath {
    /// None for what isn't absolute or climbs.
    pub fn new(path: &str) -> Option<Self> {
        let plain = |part: Component<'_>| matches!(part, Component::RootDir | Component::Normal(_));
        let fine = path.starts_with('/')
            && Path::new(path).components().all(plain)
            && !path.contains(char::is_control);
        fine.then(|| Self(path.to_owned()))
    }

    /// The same path below a directory of this machine.
    pub fn in_directory(&self, dir: &Path) -> PathBuf {
        dir.join(self.0.trim_start_matches('/'))
    }
}

/// `Path::join` for a name that isn't written in our source. `tests/cli/tidy.rs` allows no other way in the cluster's crates.
pub trait JoinName {
    /// The entry of this directory with that name. Whatever the name is, it stays one component: slashes become `_`.
    fn entry(&self, name: impl fmt::Display) -> PathBuf;
}

impl JoinName for Path {
    fn entry(&self, name: impl fmt::Display) -> PathBuf {
        match name.to_string().as_str() {
            "" | "." | ".." => self.join("_"),
            name => self.join(name.replace('/', "_")),
        }
    }
}

/// For text that has to be a [`FileName`] where it is kept as text.
///
/// # Errors
/// It is more than a name.
pub fn plain_name<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    FileName::deserialize(from).map(|name| name.0)
}

macro_rules! text {
    ($type:ident, $expected:literal) => {
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                let text = String::deserialize(from)?;
                Self::new(&text).ok_or_else(|| {
                    serde::de::Error::custom(format!("{text:?} is not a valid {}", $expected))
                })
            }
        }

        impl $type {
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl From<$type> for String {
            fn from(text: $type) -> Self {
                text.0
            }
        }

        impl Deref for $type {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<Path> for $type {
            fn as_ref(&self) -> &Path {
                Path::new(&self.0)
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl PartialEq<str> for $type {
            fn eq(&self, other: &str) -> bool {
                self.0 == other
            }
        }
    };
}

text!(FileName, "file name");
text!(HostPath, "absolute path without `..`");

#[cfg(test)]
mod tests {
    use super::*;

    /// Proves docs/security.md: "Names from a host cannot escape their directory".
    #[test]
    fn names_stay_in_their_directory() {
        for bad in [
            "", ".", "..", ".hidden", "a/b", "/etc", "..\\a", "a\nb", "a\0",
        ] {
            assert_eq!(FileName::new(bad), None, "{bad:?}");
            let entry = Path::new("/s").entry(bad);
            assert!(
                entry.parent() == Some(Path::new("/s")) && entry.file_name().is_some(),
                "{entry:?}"
            );
            assert!(serde_json::from_value::<FileName>(bad.into()).is_err());
            assert!(bad.is_empty() || FileName::new(&FileName::made_of(bad)).is_some());
        }
        assert!(FileName::new("node-1.example.tar.zst.age").is_some());
    }

    /// Proves docs/security.md: "Names from a host cannot escape their directory".
    #[test]
    fn paths_of_hosts_stay_below_a_directory() {
        for bad in ["", "etc", "../etc", "/a/../b", "/..", "/a\nb"] {
            assert_eq!(HostPath::new(bad), None, "{bad:?}");
        }
        let path = HostPath::new("/usr/local/bin/kubelet").expect("a path");
        assert_eq!(
            path.in_directory(Path::new("/s")),
            Path::new("/s/usr/local/bin/kubelet")
        );
    }
}
