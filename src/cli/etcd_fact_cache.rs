//! `fact_caching = etcd`: a folder here holds what the etcd has. It is brought up to date before a run, and what the run has found out is
//! sent after it. Facts save time and are never needed: where the etcd can't be reached, those of the last time are taken.

use super::context::CommandContext;
use super::failure::CliFailure;
use super::run_playbooks;
use super::shard_args;
use super::warnings;
use crate::cluster::etcd::fact_store::{GatheredFacts, SharedFacts};
use crate::cluster::{EtcdEndpoint, EtcdError};
use crate::runner::facts::FactCache;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// So many hosts' facts travel at the same time.
const AT_ONCE: usize = 16;
/// What of the folder is known to be in the etcd. The cache doesn't list names that begin so.
const KNOWN: &str = ".known.json";

/// The text that the etcd had, and when its facts were gathered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct KnownFacts {
    revision: i64,
    at: u64,
}

pub(crate) struct SharedFactCache {
    /// A connection ends with the runtime in which it was made, and a run may need two.
    way: EtcdEndpoint,
    cache: FactCache,
    file: PathBuf,
    known: BTreeMap<String, KnownFacts>,
}

fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// None where facts are kept elsewhere, or the etcd can't be reached.
pub(crate) async fn open(context: &CommandContext) -> Result<Option<SharedFactCache>, CliFailure> {
    let config = &context.config;
    if config.text("CACHE_PLUGIN") != run_playbooks::ETCD {
        return Ok(None);
    }

    let mut endpoints = config.list("CACHE_PLUGIN_CONNECTION");
    if endpoints.is_empty() {
        let usual = context.variable("ETCDCTL_ENDPOINTS").unwrap_or_default();
        endpoints.extend(
            usual
                .split(',')
                .filter(|url| !url.is_empty())
                .map(str::to_owned),
        );
    }

    let way = shard_args::etcd_endpoint(endpoints, context)?;
    let settings = run_playbooks::facts(context);
    let folder = run_playbooks::shared_facts(context);
    let opened = async {
        let store = SharedFacts::open(&way).await?;
        let mut private = fs::DirBuilder::new();
        private.recursive(true).mode(0o700).create(&folder)?;
        let file = folder.join(KNOWN);
        let known = fs::read(&file).ok();
        let mut shared = SharedFactCache {
            way,
            cache: FactCache::new(&folder, &settings.prefix, settings.ttl),
            known: known
                .and_then(|text| serde_json::from_slice(&text).ok())
                .unwrap_or_default(),
            file,
        };
        shared.pull_changes(&store).await?;
        Ok::<_, SharedFactError>(shared)
    };

    match opened.await {
        Ok(shared) => Ok(Some(shared)),
        Err(why) => {
            let text =
                format!("the shared fact cache can't be read, using locally cached facts: {why}");
            warnings::show(&text, context);
            Ok(None)
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum SharedFactError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("fact cache: {0}")]
    Files(#[from] io::Error),
}

impl SharedFactCache {
    /// Downloads the facts that have changed in etcd since the last run.
    async fn pull_changes(&mut self, store: &SharedFacts) -> Result<(), SharedFactError> {
        let there = store.revisions().await?;
        let new = there.iter().filter(|(host, revision)| {
            let known = self.known.get(*host);
            known.is_none_or(|known| known.revision != **revision)
        });
        let read =
            new.map(|(host, _)| async move { Ok::<_, EtcdError>((host, store.read(host).await?)) });
        let read: Vec<_> = stream::iter(read)
            .buffer_unordered(AT_ONCE)
            .try_collect()
            .await?;

        for (host, found) in read {
            let Some((revision, gathered)) = found else {
                continue;
            };
            let at = gathered.at;
            // Those that couldn't be sent the last time may be newer.
            if self
                .cache
                .modified_at(host)?
                .is_none_or(|here| millis(here) < at)
            {
                let written = UNIX_EPOCH + Duration::from_millis(at);
                self.cache.put(host, &gathered.facts, written)?;
            }
            self.known.insert(host.clone(), KnownFacts { revision, at });
        }

        // Delete the facts that other runs have deleted in etcd.
        let gone: Vec<String> = self
            .known
            .keys()
            .filter(|host| !there.contains_key(*host))
            .cloned()
            .collect();
        for host in gone {
            self.cache.clear(&host)?;
            self.known.remove(&host);
        }
        self.note()
    }

    fn note(&self) -> Result<(), SharedFactError> {
        Ok(fs::write(
            &self.file,
            serde_json::to_vec(&self.known).unwrap_or_default(),
        )?)
    }

    /// Uploads the facts that this run has changed, and deletes those that it has cleared.
    pub(crate) async fn send(mut self, context: &CommandContext) {
        if let Err(why) = self.try_to_send().await {
            let text = format!(
                "the shared fact cache can't be updated, the next run will try again: {why}"
            );
            warnings::show(&text, context);
        }
    }

    async fn try_to_send(&mut self) -> Result<(), SharedFactError> {
        let store = SharedFacts::open(&self.way).await?;
        for entry in self.cache.list()? {
            let Some(written) = self.cache.modified_at(&entry.host)? else {
                continue;
            };
            let at = millis(written);
            if self
                .known
                .get(&entry.host)
                .is_some_and(|known| known.at == at)
            {
                continue;
            }
            let Some(facts) = self.cache.load(&entry.host)? else {
                continue;
            };
            let gathered = GatheredFacts {
                at,
                facts: facts.into(),
            };
            let revision = store.write(&entry.host, &gathered).await?;
            self.known.insert(entry.host, KnownFacts { revision, at });
        }

        let known: Vec<String> = self.known.keys().cloned().collect();
        for host in known {
            if self.cache.modified_at(&host)?.is_none() {
                store.forget(&host).await?;
                self.known.remove(&host);
            }
        }
        self.note()
    }
}
