//! Texts as files below one directory, which one daemon has.

use super::ScheduleStore;
use futures::future::BoxFuture;
use host::files::put;
use kopsrun_safe_types::foreign::JoinName;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

pub struct FileStore {
    dir: PathBuf,
    /// Held while a text is compared and written.
    changing: Mutex<()>,
}

impl FileStore {
    pub fn new(dir: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        Ok(Self {
            dir,
            changing: Mutex::default(),
        })
    }

    /// Keys are our own: a slash becomes a part of the name, which can't leave the directory.
    fn path(&self, key: &str) -> PathBuf {
        self.dir.entry(key.replace('/', "~"))
    }

    fn read(&self, key: &str) -> io::Result<Option<String>> {
        match fs::read_to_string(self.path(key)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn all(&self, prefix: &str) -> io::Result<Vec<(String, String)>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name().to_string_lossy().replace('~', "/");
            if name.starts_with(prefix)
                && let Some(text) = self.read(&name)?
            {
                found.push((name, text));
            }
        }
        found.sort();
        Ok(found)
    }

    fn change(&self, key: &str, before: Option<&str>, after: Option<&str>) -> io::Result<bool> {
        let _alone = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        if self.read(key)?.as_deref() != before {
            return Ok(false);
        }
        match after {
            Some(after) => put(&self.path(key), after.as_bytes(), 0o600)?,
            None if before.is_some() => fs::remove_file(self.path(key))?,
            None => {}
        }
        Ok(true)
    }

    fn ready_result<T>(&self, result: io::Result<T>) -> BoxFuture<'_, Result<T, String>>
    where
        T: Send + 'static,
    {
        let result = result.map_err(|error| format!("{}: {error}", self.dir.display()));
        Box::pin(async move { result })
    }
}

impl ScheduleStore for FileStore {
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<String>, String>> {
        self.ready_result(self.read(key))
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, String>> {
        self.ready_result(self.all(prefix))
    }

    fn put<'a>(
        &'a self,
        key: &'a str,
        before: Option<&'a str>,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        self.ready_result(self.change(key, before, after))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{read, update_value};
    use super::*;

    #[tokio::test]
    async fn a_text_is_changed_by_who_knows_it() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = FileStore::new(dir.path().join("state")).expect("a directory");
        assert_eq!(files.put("a/b", None, Some("1")).await, Ok(true));
        assert_eq!(files.put("a/b", None, Some("2")).await, Ok(false));
        assert_eq!(files.put("a/b", Some("1"), Some("2")).await, Ok(true));
        assert_eq!(
            files.list("a/").await,
            Ok(vec![("a/b".to_owned(), "2".to_owned())])
        );
        let before: u32 = update_value(&files, "a/b", |n: &mut u32| std::mem::replace(n, 7))
            .await
            .expect("written");
        assert_eq!(before, 2);
        assert_eq!(read::<u32>(&files, "a/b").await.expect("read").0, 7);
        assert_eq!(files.put("a/b", Some("7"), None).await, Ok(true));
        assert_eq!(files.get("a/b").await, Ok(None));
    }
}
