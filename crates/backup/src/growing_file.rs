//! Reads a file while it is written. The file is the buffer, so a slow reader neither uses memory
//! nor slows down the etcd member.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(5);

/// The writer's handle of a file that is still being written. When it is dropped, its readers fail.
#[derive(Default)]
pub(super) struct GrowingFile(Arc<AtomicBool>);

/// A reader that waits at the end of the file until more data arrives or the file is complete.
pub(super) struct FileFollower {
    file: File,
    is_complete: Weak<AtomicBool>,
}

impl GrowingFile {
    pub(super) fn open_follower(&self, path: &Path) -> io::Result<FileFollower> {
        Ok(FileFollower {
            file: File::open(path)?,
            is_complete: Arc::downgrade(&self.0),
        })
    }

    /// Tells the readers that all bytes were written to the file.
    pub(super) fn mark_complete(&self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Read for FileFollower {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // Check the flag before the read. In the other order, bytes written between the two are
            // missed.
            let is_complete = self
                .is_complete
                .upgrade()
                .map(|flag| flag.load(Ordering::Acquire));
            let is_complete =
                is_complete.ok_or_else(|| io::Error::other("its writer has given up"))?;
            match self.file.read(buffer)? {
                0 if !is_complete && !buffer.is_empty() => std::thread::sleep(PAUSE),
                count => return Ok(count),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn only_a_complete_file_has_an_end() {
        for is_completed in [true, false] {
            let mut file = tempfile::NamedTempFile::new().expect("a file");
            let growing = GrowingFile::default();
            let follower = growing.open_follower(file.path()).expect("opened");
            let reader = std::thread::spawn(|| io::read_to_string(follower).ok());
            for piece in [b"a", b"b"] {
                std::thread::sleep(PAUSE * 4);
                file.write_all(piece).expect("written");
            }

            if is_completed {
                growing.mark_complete();
            } else {
                drop(growing);
            }
            let read = reader.join().expect("it ends");
            assert_eq!(read.as_deref(), is_completed.then_some("ab"));
        }
    }
}
