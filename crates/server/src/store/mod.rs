//! What daemons remember: small texts by name, on this machine or in etcd, where several daemons share them.

mod etcd;
mod files;

pub use etcd::EtcdStore;
pub use files::FileStore;

use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// How often a text is tried that others change all the time.
const TRIES: usize = 16;

/// An error is a sentence for people.
pub trait ScheduleStore: Send + Sync {
    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<String>, String>>;

    /// All that begin so, by key.
    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, String>>;

    /// Change a text where it still is `before`. False: somebody else was faster.
    fn put<'a>(
        &'a self,
        key: &'a str,
        before: Option<&'a str>,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<bool, String>>;
}

/// What lies under the key. A text that can't be read was written by another version, and counts as none.
pub async fn read<T: DeserializeOwned + Default>(
    store: &dyn ScheduleStore,
    key: &str,
) -> Result<(T, Option<String>), String> {
    let text = store.get(key).await?;
    let value = text
        .as_deref()
        .and_then(|text| serde_json::from_str(text).ok());
    Ok((value.unwrap_or_default(), text))
}

/// Change a value as it is now, whoever else changes it; what `change` gives back, from the try that was written.
pub async fn update_value<T, R>(
    store: &dyn ScheduleStore,
    key: &str,
    change: impl Fn(&mut T) -> R + Send,
) -> Result<R, String>
where
    T: Serialize + DeserializeOwned + Default + Send,
{
    for _ in 0..TRIES {
        let (mut value, before): (T, _) = read(store, key).await?;
        let result = change(&mut value);
        let after = serde_json::to_string(&value).map_err(|error| error.to_string())?;
        if before.as_ref() == Some(&after)
            || store.put(key, before.as_deref(), Some(&after)).await?
        {
            return Ok(result);
        }
    }
    Err(format!("cannot update {key}: too many write conflicts"))
}
