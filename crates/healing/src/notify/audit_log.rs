//! A tamper-evident log of the daemon's decisions and actions, with one JSON record per line.
//!
//! Each line contains the hash of the previous one, so a line can't be changed, removed or inserted
//! without rewriting all later lines. Truncation can be detected only by comparing with a copy of
//! [`IntactAuditFile::last`] that is kept elsewhere.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{0}: another process is writing to this audit log")]
    InUse(PathBuf),
    /// The file has lines, but no audit record. Its content was not changed.
    #[error("{0} is not a kopsrun audit log")]
    Strange(PathBuf),
    #[error("{path}, line {line}: {why}")]
    Broken {
        path: PathBuf,
        line: usize,
        why: &'static str,
    },
}

#[derive(Serialize, Deserialize)]
struct AuditLine<T> {
    /// The hash of the previous line's exact bytes, or `None` in the very first line of the log.
    after: Option<String>,
    at: Timestamp,
    event: T,
}

/// An audit log that is locked and open for appending.
pub struct AuditLog {
    path: PathBuf,
    file: File,
    last: Option<String>,
}

/// Summary of an audit file whose hash chain is intact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntactAuditFile {
    pub lines: usize,
    /// The hash of the last line of the previous file, if this file continues a rotated log.
    pub after: Option<String>,
    /// The hash of the last line.
    pub last: Option<String>,
}

impl AuditLog {
    /// Opens or creates the log. An incomplete last line, left by a crash or a full disk, is moved
    /// to a separate file in the same directory.
    pub fn open(path: &Path) -> Result<Self, AuditError> {
        let mut file = open(path).map_err(|source| io_at(path, source))?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(AuditError::InUse(path.to_owned())),
            Err(TryLockError::Error(source)) => return Err(io_at(path, source)),
        }

        let end = find_intact_end(&file).map_err(|source| io_at(path, source))?;
        if end.length == 0 && end.lines > 0 {
            return Err(AuditError::Strange(path.to_owned()));
        }
        let torn = set_aside(path, &mut file, end.length).map_err(|source| io_at(path, source))?;

        let mut audit = Self {
            path: path.to_owned(),
            file,
            last: end.last,
        };
        if let Some(torn) = torn {
            audit.append(&json!({ "torn": torn }))?;
        }
        Ok(audit)
    }

    /// Appends a record and syncs it to disk. After an error, the record is not in the file.
    pub fn append(&mut self, event: &impl Serialize) -> Result<(), AuditError> {
        self.follow()?;
        let line = AuditLine {
            after: self.last.clone(),
            at: Timestamp::now(),
            event,
        };

        let written = serde_json::to_vec(&line).map_err(io::Error::from);
        let written = written.and_then(|mut line| {
            let hash = hash(&line);
            line.push(b'\n');
            let length = self.file.metadata()?.len();
            let written = self
                .file
                .write_all(&line)
                .and_then(|()| self.file.sync_data());
            if written.is_err() {
                // A partial line would corrupt the next one. If this fails too, the next `open`
                // removes the partial line.
                self.file.set_len(length).ok();
            }
            written.map(|()| hash)
        });

        self.last = Some(written.map_err(|source| io_at(&self.path, source))?);
        Ok(())
    }

    /// Opens a new file if the current one was moved away, as logrotate does. The hash chain
    /// continues in the new file.
    fn follow(&mut self) -> Result<(), AuditError> {
        let id = |file: &fs::Metadata| (file.dev(), file.ino());
        let ours = self
            .file
            .metadata()
            .map_err(|source| io_at(&self.path, source))?;
        match fs::metadata(&self.path) {
            Ok(at_path) if id(&at_path) == id(&ours) => Ok(()),
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(io_at(&self.path, source))
            }
            _ => {
                let mut reopened = Self::open(&self.path)?;
                reopened.last = reopened.last.take().or(self.last.take());
                *self = reopened;
                Ok(())
            }
        }
    }
}

/// Verifies the hash chain of a file. The error names the first line that is invalid.
pub fn verify(path: &Path) -> Result<IntactAuditFile, AuditError> {
    let io = |source| io_at(path, source);
    let broken = |line, why| AuditError::Broken {
        path: path.to_owned(),
        line,
        why,
    };
    let mut intact = IntactAuditFile {
        lines: 0,
        after: None,
        last: None,
    };

    let mut reader = BufReader::new(File::open(path).map_err(io)?);
    let mut text = Vec::new();
    while reader.read_until(b'\n', &mut text).map_err(io)? > 0 {
        let number = intact.lines + 1;
        let line = read(&text)
            .ok_or_else(|| broken(number, "the line is truncated or is not an audit record"))?;
        if number == 1 {
            intact.after = line.after;
        } else if line.after != intact.last {
            return Err(broken(
                number,
                "the hash of the previous line does not match: a line was changed, removed or inserted",
            ));
        }
        intact.last = Some(hash(&text[..text.len() - 1]));
        intact.lines = number;
        text.clear();
    }
    Ok(intact)
}

fn io_at(path: &Path, source: io::Error) -> AuditError {
    AuditError::Io {
        path: path.to_owned(),
        source,
    }
}

fn open(path: &Path) -> io::Result<File> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let mut options = OpenOptions::new();
    let file = options
        .read(true)
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    file.set_permissions(Permissions::from_mode(0o600))?;
    File::open(dir)?.sync_all()?;
    Ok(file)
}

/// Parses a line. Returns `None` unless it is a complete audit record that ends with a newline.
fn read(text: &[u8]) -> Option<AuditLine<Value>> {
    serde_json::from_slice(text.strip_suffix(b"\n")?).ok()
}

/// The end of the last complete record in a file, where appending can continue.
struct AuditFileEnd {
    /// Bytes up to the end of the last whole record.
    length: u64,
    /// The number of complete lines, whether they are records or not.
    lines: usize,
    last: Option<String>,
}

fn find_intact_end(file: &File) -> io::Result<AuditFileEnd> {
    let mut end = AuditFileEnd {
        length: 0,
        lines: 0,
        last: None,
    };
    let mut reader = BufReader::new(file);
    let mut text = Vec::new();
    let mut read_so_far = 0;
    while reader.read_until(b'\n', &mut text)? > 0 {
        read_so_far += text.len() as u64;
        end.lines += usize::from(text.ends_with(b"\n"));
        if read(&text).is_some() {
            end.length = read_so_far;
            end.last = Some(hash(&text[..text.len() - 1]));
        }
        text.clear();
    }
    Ok(end)
}

/// Moves the bytes after offset `length` to a new file and returns its name, or `None` if there are
/// no such bytes.
fn set_aside(path: &Path, file: &mut File, length: u64) -> io::Result<Option<String>> {
    let mut torn = Vec::new();
    file.seek(SeekFrom::Start(length))?;
    file.read_to_end(&mut torn)?;
    if torn.is_empty() {
        return Ok(None);
    }

    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(
        Timestamp::now()
            .strftime(".torn-%Y%m%dT%H%M%S%.6f")
            .to_string(),
    );
    let mut options = OpenOptions::new();
    let mut aside = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path.with_file_name(&name))?;
    aside.write_all(&torn)?;
    aside.sync_all()?;

    file.set_len(length)?;
    file.sync_all()?;
    Ok(Some(name.to_string_lossy().into_owned()))
}

fn hash(line: &[u8]) -> String {
    let digest = Sha256::digest(line);
    hex::encode(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three(path: &Path) {
        let mut audit = AuditLog::open(path).expect("a new file");
        for step in ["cordon", "reboot", "uncordon"] {
            audit
                .append(&json!({ "node": "node1", "step": step }))
                .expect("written");
        }
    }

    fn file() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("log/heal.jsonl");
        (dir, path)
    }

    #[test]
    fn lines_follow_from_each_other_also_when_it_is_opened_again() {
        let (_dir, path) = file();
        three(&path);
        three(&path);
        let intact = verify(&path).expect("nobody has changed it");
        assert_eq!((intact.lines, intact.after), (6, None));
        let mode = fs::metadata(&path).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let open = AuditLog::open(&path).expect("free");
        assert!(matches!(AuditLog::open(&path), Err(AuditError::InUse(_))));
        drop(open);
    }

    #[test]
    fn the_first_line_that_somebody_changed_is_named() {
        let (_dir, path) = file();
        three(&path);
        let good = fs::read_to_string(&path).expect("text");
        let lines: Vec<&str> = good.lines().collect();
        let broken = |text: String| {
            fs::write(&path, text).expect("written");
            match verify(&path) {
                Err(AuditError::Broken { line, .. }) => line,
                other => panic!("{other:?}"),
            }
        };

        // The changed line still looks valid; the hash in the next line reveals the change.
        assert_eq!(
            broken(good.replace("cordon\"}}\n{\"after\":\"", "nothing\"}}\n{\"after\":\"")),
            2
        );
        assert_eq!(broken(format!("{}\n{}\n", lines[0], lines[2])), 2);
        assert_eq!(broken(good.replace("reboot\"", "reboot")), 2);
        assert_eq!(broken(good.trim_end().to_owned()), 3);
    }

    #[test]
    fn a_torn_last_line_is_set_aside() {
        let (dir, path) = file();
        // A partial line; zeros, as some file systems leave after a power failure; and both.
        for (round, rest) in [&b"{\"after\":\"12"[..], b"\0\0\0\0", b"{\"af\n\0\0"]
            .into_iter()
            .enumerate()
        {
            three(&path);
            let mut file = OpenOptions::new().append(true).open(&path).expect("there");
            file.write_all(rest).expect("written");
            assert!(verify(&path).is_err());

            three(&path);
            // The record about the torn line counts as a line too.
            assert_eq!(verify(&path).expect("whole again").lines, 7 * (round + 1));

            let text = fs::read_to_string(&path).expect("text");
            let note = text
                .lines()
                .rev()
                .nth(3)
                .and_then(|line| read(format!("{line}\n").as_bytes()));
            let name = note.expect("a note").event["torn"]
                .as_str()
                .expect("a name")
                .to_owned();
            assert_eq!(
                fs::read(dir.path().join("log").join(name)).expect("kept"),
                rest
            );
        }
    }

    #[test]
    fn a_write_that_fails_leaves_nothing_behind() {
        let (_dir, path) = file();
        let mut audit = AuditLog::open(&path).expect("a new file");
        audit.append(&"first").expect("written");
        // A read-only handle simulates a full disk.
        let good = std::mem::replace(&mut audit.file, File::open(&path).expect("there"));
        audit.append(&"lost").expect_err("not written");
        audit.file = good;
        audit.append(&"second").expect("written");
        assert_eq!(verify(&path).expect("whole").lines, 2);
    }

    #[test]
    fn a_file_that_is_rotated_is_followed_by_one_that_goes_on() {
        let (_dir, path) = file();
        let mut audit = AuditLog::open(&path).expect("a new file");
        audit.append(&"before").expect("written");
        let old = path.with_extension("1");
        fs::rename(&path, &old).expect("renamed");
        audit.append(&"after").expect("written");
        let old = verify(&old).expect("whole");
        let new = verify(&path).expect("whole");
        assert!(old.last.is_some());
        assert_eq!((new.lines, new.after), (1, old.last));
    }

    #[test]
    fn a_file_of_another_kind_is_left_alone() {
        let (_dir, path) = file();
        let parent = path.parent().expect("a folder");
        fs::create_dir(parent).expect("made");
        fs::write(&path, "root:x:0:0\n").expect("written");
        assert!(matches!(AuditLog::open(&path), Err(AuditError::Strange(_))));
        assert_eq!(fs::read_to_string(&path).expect("text"), "root:x:0:0\n");
    }
}
