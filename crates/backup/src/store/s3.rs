//! A bucket of S3, or of what speaks like it.

use super::{BackupStore, StoreReader, StoredObject, TransferBegun};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use std::collections::BTreeMap;
use std::io;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::StreamReader;

/// The smallest part that S3 takes: on a slow line little has to be sent again.
const PART: u64 = 5 << 20;
/// S3 takes no more of them.
const PARTS: u64 = 10_000;
/// Parts on their way at the same time.
const AT_ONCE: usize = 4;
/// For one part, and between two pieces of an answer.
const PATIENCE: Duration = Duration::from_secs(300);
/// Some ten seconds of pauses: a server that restarts is waited for, a wrong address is told soon.
const RETRIES: usize = 10;

/// Which bucket, and how it is reached.
#[derive(Clone, Default)]
pub struct BucketSettings {
    pub bucket: String,
    pub prefix: String,
    /// `aws_…` names with their values, as AWS' own programs take them from the environment and from files.
    pub settings: BTreeMap<String, String>,
    /// PEM of authorities that are trusted beside those of this machine.
    pub authorities: Option<Vec<u8>>,
}

pub struct S3Store {
    name: String,
    /// Or why nothing can be done with it: told when it is used, not before.
    bucket: Result<BucketSettings, String>,
    client: OnceLock<AmazonS3>,
}

impl S3Store {
    pub fn new(name: String, bucket: Result<BucketSettings, String>) -> Self {
        Self {
            name,
            bucket,
            client: OnceLock::new(),
        }
    }

    fn client(&self) -> io::Result<(&AmazonS3, &BucketSettings)> {
        let bucket = self.bucket.as_ref();
        let bucket =
            bucket.map_err(|why| io::Error::new(io::ErrorKind::InvalidInput, why.as_str()))?;
        if self.client.get().is_none() {
            let client = build(bucket).map_err(server_error)?;
            let _another_was_first = self.client.set(client);
        }
        match self.client.get() {
            Some(client) => Ok((client, bucket)),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    async fn put(
        &self,
        at: &Path,
        from: &mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        begun: &TransferBegun<'_>,
    ) -> io::Result<()> {
        let (client, _) = self.client()?;
        let part = PART.max(size.div_ceil(PARTS));
        if size <= part {
            let mut content = Vec::new();
            from.read_to_end(&mut content).await?;
            let sent = client.put(at, content.into()).await;
            return sent.map(drop).map_err(server_error);
        }
        let id = client.create_multipart(at).await.map_err(server_error)?;
        let sent = async {
            begun(&id)?;
            let parts = parts(client, at, &id, from, part).await?;
            let whole = client.complete_multipart(at, &id, parts).await;
            whole.map(drop).map_err(server_error)
        };
        let sent = sent.await;
        if sent.is_err() {
            // Parts of an upload that isn't ended are invisible, and paid for.
            let _told_already = client.abort_multipart(at, &id).await;
        }
        sent
    }
}

/// Sends the parts, some at the same time; never more than those are in memory.
async fn parts(
    client: &AmazonS3,
    at: &Path,
    id: &String,
    from: &mut (dyn AsyncRead + Send + Unpin),
    size: u64,
) -> io::Result<Vec<PartId>> {
    let (mut sent, mut under_way) = (Vec::new(), FuturesOrdered::new());
    for index in 0.. {
        let mut part = Vec::new();
        (&mut *from).take(size).read_to_end(&mut part).await?;
        if part.is_empty() {
            break;
        }
        under_way.push_back(client.put_part(at, id, index, part.into()));
        if under_way.len() == AT_ONCE
            && let Some(part) = under_way.next().await
        {
            sent.push(part.map_err(server_error)?);
        }
    }
    while let Some(part) = under_way.next().await {
        sent.push(part.map_err(server_error)?);
    }
    Ok(sent)
}

fn build(bucket: &BucketSettings) -> object_store::Result<AmazonS3> {
    // The one provider of the whole tree; who came first has set the same.
    let _set_before = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let mut client = ClientOptions::new()
        .with_timeout_disabled()
        // Buckets with object lock take nothing without it, and not all of them look at the checksum itself.
        .with_default_headers(HeaderMap::from_iter([(
            HeaderName::from_static("x-amz-sdk-checksum-algorithm"),
            HeaderValue::from_static("SHA256"),
        )]))
        .with_read_timeout(PATIENCE);
    for authority in bucket.authorities.iter() {
        for certificate in Certificate::from_pem_bundle(authority)? {
            client = client.with_root_certificate(certificate);
        }
    }
    // Without encryption only where somebody wrote so.
    let plain =
        |(name, url): (&String, &String)| name.contains("endpoint") && url.starts_with("http://");
    client = client.with_allow_http(bucket.settings.iter().any(plain));
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: PATIENCE * 4,
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::new()
        .with_client_options(client)
        .with_retry(retry)
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every server takes many in one request, and a refusal is told for what it is about.
        .with_disable_bulk_delete(true);
    for (name, value) in &bucket.settings {
        // What is for other programs than this one isn't understood, and is of no account.
        if let Ok(key) = name.parse::<AmazonS3ConfigKey>() {
            builder = builder.with_config(key, value);
        }
    }
    builder.with_bucket_name(&bucket.bucket).build()
}

/// What the server said, without the document around it, in which it repeats names of keys.
fn server_error(error: object_store::Error) -> io::Error {
    use object_store::Error;
    // Where a machine of AWS is told who it is, which is asked last.
    if error.to_string().contains("169.254.169.254") {
        let none = "no S3 credentials were found";
        return io::Error::new(io::ErrorKind::PermissionDenied, none);
    }
    let text = error.to_string();
    let said = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split_once('<').map(|(text, _)| text.trim().to_owned())
    };
    let denied = [
        "AccessDenied",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "ExpiredToken",
    ];
    let kind = match (&error, said("Code")) {
        (Error::NotFound { .. }, _) => io::ErrorKind::NotFound,
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => {
            io::ErrorKind::PermissionDenied
        }
        (_, Some(code)) if denied.contains(&code.as_str()) => io::ErrorKind::PermissionDenied,
        _ => io::ErrorKind::Other,
    };
    let text = match (said("Code"), said("Message")) {
        (Some(code), Some(message)) => format!("{message} ({code})"),
        (Some(code), None) => code,
        _ => text,
    };
    io::Error::new(kind, text)
}

impl BucketSettings {
    fn object_path(&self, set: &str, file: &str) -> Path {
        let prefix = self.prefix.split('/').filter(|part| !part.is_empty());
        Path::from_iter(prefix.chain([set, file].into_iter().filter(|part| !part.is_empty())))
    }
}

impl BackupStore for S3Store {
    fn name(&self) -> &str {
        &self.name
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        Box::pin(async move {
            let (client, bucket) = self.client()?;
            let below = bucket.object_path(set.unwrap_or_default(), "");
            let objects = client.list(Some(&below)).map_err(server_error);
            let root = bucket.object_path("", "");
            objects
                .try_filter_map(|object| {
                    let parts: Option<Vec<String>> = object
                        .location
                        .prefix_match(&root)
                        .map(|parts| parts.map(|part| part.as_ref().to_owned()).collect());
                    // What lies deeper or higher is somebody else's.
                    let found = match parts.as_deref() {
                        Some([set, file]) => Some(StoredObject {
                            set: set.clone(),
                            file: file.clone(),
                            size: object.size,
                        }),
                        _ => None,
                    };
                    async { Ok(found) }
                })
                .try_collect()
                .await
        })
    }

    fn read<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<StoreReader>> {
        Box::pin(async move {
            let (client, bucket) = self.client()?;
            // A connection that breaks is taken up again where it broke.
            let got = client
                .get(&bucket.object_path(set, file))
                .await
                .map_err(server_error)?;
            Ok(Box::new(StreamReader::new(got.into_stream().map_err(server_error))) as StoreReader)
        })
    }

    fn write<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        from: &'a mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        begun: &'a TransferBegun<'a>,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let (_, bucket) = self.client()?;
            self.put(&bucket.object_path(set, file), from, size, begun)
                .await
        })
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let (client, bucket) = self.client()?;
            match client.delete(&bucket.object_path(set, file)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map_err(server_error),
            }
        })
    }

    fn give_up<'a>(
        &'a self,
        set: &'a str,
        file: &'a str,
        transfer: &'a str,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let (client, bucket) = self.client()?;
            let (at, transfer) = (bucket.object_path(set, file), transfer.to_owned());
            match client.abort_multipart(&at, &transfer).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map_err(server_error),
            }
        })
    }
}
