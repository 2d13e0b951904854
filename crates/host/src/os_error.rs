//! Errors of the system as Python prints them: playbooks match on that form.

use std::fmt;
use std::io;
use std::path::Path;

/// An error number. Displayed as Python's `OSError` without a file: `[Errno 2] No such file or directory`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OsError(pub(crate) i32);

impl OsError {
    pub(crate) const NOT_FOUND: Self = Self::from_errno(rustix::io::Errno::NOENT);
    pub(crate) const NOT_A_DIRECTORY: Self = Self::from_errno(rustix::io::Errno::NOTDIR);

    pub(crate) const fn from_errno(errno: rustix::io::Errno) -> Self {
        Self(errno.raw_os_error())
    }

    /// Python's `strerror`.
    pub(crate) fn reason(self) -> String {
        let text = io::Error::from_raw_os_error(self.0).to_string();
        let reason = text.split(" (os error").next();
        reason.unwrap_or_default().to_owned()
    }

    /// With a path that Python got as bytes, as from most of Ansible's modules.
    pub(crate) fn at_bytes(self, path: &Path) -> String {
        let bytes = path.as_os_str().as_encoded_bytes();
        format!("{self}: b'{}'", bytes.escape_ascii())
    }

    /// With a path that Python got as text.
    pub(crate) fn at_text(self, path: &Path) -> String {
        format!("{self}: '{}'", path.display())
    }

    /// The class of Python's exception (PEP 3151).
    pub(crate) fn class(self) -> &'static str {
        match io::Error::from_raw_os_error(self.0).kind() {
            io::ErrorKind::NotFound => "FileNotFoundError",
            io::ErrorKind::PermissionDenied => "PermissionError",
            io::ErrorKind::AlreadyExists => "FileExistsError",
            io::ErrorKind::NotADirectory => "NotADirectoryError",
            io::ErrorKind::IsADirectory => "IsADirectoryError",
            _ => "OSError",
        }
    }
}

impl fmt::Display for OsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[Errno {}] {}", self.0, self.reason())
    }
}
