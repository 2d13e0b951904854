//! Many files written at once: the disk takes their contents together, and their names come when all are there.

use super::{AtomicFile, sync_parent};
use crate::platform::bypass_cache;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;

/// How many files are open and not yet on the disk.
const OPEN: usize = 256;

/// How many threads wait for the disk, which takes many small files almost as fast as one.
const WAITING: usize = 8;

/// Files that are written, beside those that they will replace. What isn't in place when it is dropped is removed.
#[derive(Debug, Default)]
pub(crate) struct FileBatch {
    written: Vec<WrittenFile>,
    /// So many of them are on the disk.
    safe: usize,
    /// Directories in which names change.
    dirs: BTreeSet<PathBuf>,
}

#[derive(Debug)]
struct WrittenFile {
    /// Open until its content is on the disk.
    file: Option<File>,
    temporary: PathBuf,
    target: PathBuf,
}

/// What went wrong, and with which file.
pub(crate) type FileFault = (PathBuf, io::Error);

impl FileBatch {
    /// Takes a file whose content is complete.
    pub(crate) fn add(&mut self, mut file: AtomicFile) -> Result<(), FileFault> {
        file.complete();
        // The disk begins to take it now.
        bypass_cache(&file.file);
        let open = file.file.try_clone();
        let written = WrittenFile {
            file: Some(open.map_err(|error| (file.target.clone(), error))?),
            temporary: std::mem::take(&mut file.temporary),
            target: std::mem::take(&mut file.target),
        };
        file.committed = true;
        self.changes_in(super::parent(&written.target));
        self.written.push(written);
        if self.written.len() - self.safe >= OPEN {
            self.sync_contents()?;
        }
        Ok(())
    }

    /// Names in this directory changed otherwise; it is made durable with the others.
    pub(crate) fn changes_in(&mut self, dir: &Path) {
        if !self.dirs.contains(dir) {
            self.dirs.insert(dir.to_path_buf());
        }
    }

    /// Waits until the contents are on the disk.
    fn sync_contents(&mut self) -> Result<(), FileFault> {
        let open = &mut self.written[self.safe..];
        let part = open.len().div_ceil(WAITING).max(1);
        thread::scope(|scope| {
            let waiting: Vec<_> = open
                .chunks_mut(part)
                .map(|part| {
                    scope.spawn(|| part.iter_mut().try_for_each(WrittenFile::sync_current_file))
                })
                .collect();
            waiting.into_iter().try_for_each(|thread| {
                let ended = thread.join();
                ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        })?;
        self.safe = self.written.len();
        Ok(())
    }

    /// Puts all in their places.
    pub(crate) fn put(&mut self) -> Result<(), FileFault> {
        self.sync_contents()?;
        for file in &mut self.written {
            fs::rename(&file.temporary, &file.target)
                .map_err(|error| (file.target.clone(), error))?;
            file.temporary = PathBuf::new();
        }
        Ok(())
    }

    /// Makes the new names durable.
    pub(crate) fn sync(self) -> Result<(), FileFault> {
        for dir in &self.dirs {
            // One that was removed again has nothing to be made durable.
            if dir.is_dir() {
                sync_parent(&dir.join("x")).map_err(|error| (dir.clone(), error))?;
            }
        }
        Ok(())
    }
}

impl WrittenFile {
    fn sync_current_file(&mut self) -> Result<(), FileFault> {
        match self.file.take().map(|file| file.sync_all()) {
            Some(Err(error)) => Err((self.target.clone(), error)),
            _ => Ok(()),
        }
    }
}

impl Drop for WrittenFile {
    fn drop(&mut self) {
        if !self.temporary.as_os_str().is_empty() {
            fs::remove_file(&self.temporary).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::FileAttributes;
    use super::*;
    use std::io::Write;

    #[test]
    fn names_come_when_all_is_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let names = || fs::read_dir(dir.path()).expect("readable").count();
        let fill = |batch: &mut FileBatch, count: usize| {
            for number in 0..count {
                let path = dir.path().join(format!("f{number}"));
                let mut file =
                    AtomicFile::replace(&path, FileAttributes::default()).expect("opened");
                write!(file, "{number}").expect("written");
                batch.add(file).expect("taken");
            }
        };
        let mut batch = FileBatch::default();
        fill(&mut batch, 3);
        assert!(!dir.path().join("f0").exists());
        drop(batch);
        assert_eq!(names(), 0, "what was given up stays");
        let mut batch = FileBatch::default();
        fill(&mut batch, OPEN + 10);
        batch.put().expect("in place");
        batch.sync().expect("durable");
        assert_eq!(names(), OPEN + 10);
        assert_eq!(fs::read(dir.path().join("f260")).expect("there"), b"260");
    }
}
