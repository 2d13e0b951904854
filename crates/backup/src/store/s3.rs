//! A store in an S3 or S3-compatible bucket.

use super::aws_profile::{AwsAccess, AwsSources};
use super::time_limit::LONGEST_SECONDS;
use super::{BackupStore, StoreReader, StoredObject, TransferBegun};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{StreamExt, TryStreamExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::OnceCell;
use tokio_util::io::StreamReader;

/// The smallest part size that S3 accepts. With small parts, a retry on a slow connection is cheap.
const MIN_PART_BYTES: u64 = 5 << 20;
/// The maximum number of parts that S3 accepts for one upload.
const MAX_PARTS: u64 = 10_000;
/// The number of parts that are uploaded concurrently.
const AT_ONCE: usize = 4;
/// The number of retries for a request. Their pauses add up to about ten seconds, which outlasts a
/// server restart but still reports a wrong address soon.
const MAX_RETRIES: usize = 10;

/// The name of a bucket, and the settings for connecting to it.
pub struct BucketSettings {
    pub bucket: String,
    pub prefix: String,
    pub sources: AwsSources,
}

pub struct S3Store {
    name: String,
    bucket: BucketSettings,
    client: OnceCell<AmazonS3>,
}

impl S3Store {
    pub fn new(name: String, bucket: BucketSettings) -> Self {
        Self {
            name,
            bucket,
            client: OnceCell::new(),
        }
    }

    /// Returns the client. It is created on first use, so only then are wrong settings reported.
    async fn client(&self) -> io::Result<&AmazonS3> {
        let create = || async {
            let access = self.bucket.sources.resolve_access().await?;
            build(&self.bucket.bucket, access).map_err(server_error)
        };
        self.client.get_or_try_init(create).await
    }

    /// Uploads one object: in a single request if it fits into one part, or else in several parts.
    async fn put(
        &self,
        at: &Path,
        from: &mut (dyn AsyncRead + Send + Unpin),
        size: u64,
        begun: &TransferBegun<'_>,
    ) -> io::Result<()> {
        let client = self.client().await?;
        let part = MIN_PART_BYTES.max(size.div_ceil(MAX_PARTS));
        if size <= part {
            let mut content = Vec::new();
            from.read_to_end(&mut content).await?;
            let sent = client.put(at, content.into()).await;
            return sent.map(drop).map_err(server_error);
        }

        let id = client.create_multipart(at).await.map_err(server_error)?;
        let sent = async {
            begun(&id)?;
            let parts = upload_parts(client, at, &id, from, part).await?;
            let whole = client.complete_multipart(at, &id, parts).await;
            whole.map(drop).map_err(server_error)
        };
        let sent = sent.await;
        if sent.is_err() {
            // The parts of an unfinished upload are invisible, but cost money.
            let _best_effort = client.abort_multipart(at, &id).await;
        }
        sent
    }
}

/// Uploads the content in parts of `size` bytes, a few at a time. Only those few are in memory.
async fn upload_parts(
    client: &AmazonS3,
    at: &Path,
    id: &String,
    from: &mut (dyn AsyncRead + Send + Unpin),
    size: u64,
) -> io::Result<Vec<PartId>> {
    let mut sent = Vec::new();
    let mut under_way = FuturesOrdered::new();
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

fn build(bucket: &str, access: AwsAccess) -> object_store::Result<AmazonS3> {
    // This fails only if a provider is installed already, and ring is the only one in the program.
    let _set_before = kopsrun_cluster::pki::tls_provider().install_default();

    // Buckets with object lock refuse uploads without this header, even if they ignore the
    // checksum.
    let mut headers = HeaderMap::new();
    headers.insert(
        HeaderName::from_static("x-amz-sdk-checksum-algorithm"),
        HeaderValue::from_static("SHA256"),
    );
    let mut client = ClientOptions::new()
        .with_timeout_disabled()
        .with_default_headers(headers);
    for authority in access.authorities.iter() {
        for certificate in Certificate::from_pem_bundle(authority)? {
            client = client.with_root_certificate(certificate);
        }
    }
    // Plain HTTP is allowed only if the operator has configured such an endpoint.
    let plain =
        |(name, url): (&String, &String)| name.contains("endpoint") && url.starts_with("http://");
    client = client.with_allow_http(access.settings.iter().any(plain));

    let retry = RetryConfig {
        max_retries: MAX_RETRIES,
        retry_timeout: Duration::from_secs(LONGEST_SECONDS),
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::new()
        .with_client_options(client)
        .with_retry(retry)
        .with_checksum_algorithm(Checksum::SHA256)
        // Not every server supports bulk deletion, and single requests show which file was refused.
        .with_disable_bulk_delete(true);
    for (name, value) in &access.settings {
        // Unknown settings are meant for other AWS programs.
        if let Ok(key) = name.parse::<AmazonS3ConfigKey>() {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(login) = access.login {
        builder = builder.with_credentials(login);
    }
    builder.with_bucket_name(bucket).build()
}

/// Converts an S3 error to an I/O error. From an XML response it keeps only the code and the
/// message, because the rest repeats the names of access keys.
fn server_error(error: object_store::Error) -> io::Error {
    use object_store::Error;
    // This is the AWS metadata service, which is the last source of credentials.
    if error.to_string().contains("169.254.169.254") {
        let none = "no S3 credentials were found";
        return io::Error::new(io::ErrorKind::PermissionDenied, none);
    }

    let text = error.to_string();
    let read_element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        rest.split_once('<').map(|(text, _)| text.trim().to_owned())
    };

    let denied = [
        "AccessDenied",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "ExpiredToken",
    ];
    let kind = match (&error, read_element("Code")) {
        (Error::NotFound { .. }, _) => io::ErrorKind::NotFound,
        (Error::PermissionDenied { .. } | Error::Unauthenticated { .. }, _) => {
            io::ErrorKind::PermissionDenied
        }
        (_, Some(code)) if denied.contains(&code.as_str()) => io::ErrorKind::PermissionDenied,
        _ => io::ErrorKind::Other,
    };

    let text = match (read_element("Code"), read_element("Message")) {
        (Some(code), Some(message)) => format!("{message} ({code})"),
        (Some(code), None) => code,
        _ => text,
    };
    io::Error::new(kind, text)
}

impl BucketSettings {
    /// Returns the path of an object below the prefix. An empty `set` or `file` is left out.
    fn object_path(&self, set: &str, file: &str) -> Path {
        let prefix = self.prefix.split('/').filter(|part| !part.is_empty());
        let names = [set, file].into_iter().filter(|part| !part.is_empty());
        prefix.chain(names).collect()
    }
}

impl BackupStore for S3Store {
    fn name(&self) -> &str {
        &self.name
    }

    fn list_folders(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(async move {
            let client = self.client().await?;
            let root = self.bucket.object_path("", "");
            let listed = client.list_with_delimiter(Some(&root)).await;
            let folders = listed.map_err(server_error)?.common_prefixes;
            let names = folders.iter().filter_map(Path::filename);
            Ok(names.map(str::to_owned).collect())
        })
    }

    fn list<'a>(&'a self, set: Option<&'a str>) -> BoxFuture<'a, io::Result<Vec<StoredObject>>> {
        Box::pin(async move {
            let client = self.client().await?;
            let below = self.bucket.object_path(set.unwrap_or_default(), "");
            let objects = client.list(Some(&below)).map_err(server_error);
            let root = self.bucket.object_path("", "");
            objects
                .try_filter_map(|object| {
                    let parts: Option<Vec<String>> = object
                        .location
                        .prefix_match(&root)
                        .map(|parts| parts.map(|part| part.as_ref().to_owned()).collect());
                    // Objects at another depth don't belong to kopsrun.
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
            let client = self.client().await?;
            // The client resumes the download if the connection breaks.
            let got = client
                .get(&self.bucket.object_path(set, file))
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
            self.put(&self.bucket.object_path(set, file), from, size, begun)
                .await
        })
    }

    fn remove<'a>(&'a self, set: &'a str, file: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let client = self.client().await?;
            match client.delete(&self.bucket.object_path(set, file)).await {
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
            let client = self.client().await?;
            let at = self.bucket.object_path(set, file);
            let transfer = transfer.to_owned();
            match client.abort_multipart(&at, &transfer).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                result => result.map_err(server_error),
            }
        })
    }
}
