//! Parses the location of a store: a directory, `sftp://[USER@]HOST[:PORT]/PATH` or `s3://BUCKET/PREFIX`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use url::Url;

/// The settings that an S3 URL may have after its `?`.
const SETTINGS: [&str; 3] = ["endpoint", "region", "profile"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreLocation {
    Directory(PathBuf),
    Sftp {
        login: SftpLogin,
        /// An absolute path, or one relative to the login directory.
        path: String,
    },
    S3 {
        bucket: String,
        prefix: String,
        /// The values of `endpoint`, `region` and `profile` from the URL's query.
        settings: BTreeMap<String, String>,
    },
}

/// The part of an SFTP URL before the path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SftpLogin {
    /// A name in the inventory, or else a name or address for SSH.
    pub host: String,
    pub user: Option<String>,
    pub port: Option<u16>,
}

impl fmt::Display for SftpLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        f.write_str(&self.host)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

impl StoreLocation {
    /// Parses the location of a store. A relative directory is resolved against `base`.
    ///
    /// # Errors
    /// The text is not a valid location, or contains credentials. The message never repeats a password.
    pub fn parse(text: &str, base: &Path) -> Result<Self, String> {
        if !text.contains("://") {
            return match text.trim() {
                "" => Err("the store name is empty".to_owned()),
                // Our own path or the operator's is trusted, so `join` needs no check for `..`.
                path => Ok(Self::Directory(base.join(path))),
            };
        }

        let url = Url::parse(text).map_err(|why| format!("the store URL is invalid: {why}"))?;
        let user = (!url.username().is_empty()).then(|| url.username().replace("%40", "@"));
        // The user of a bucket's URL would be an access key.
        if url.password().is_some() || user.is_some() && url.scheme() != "sftp" {
            return Err(
                "a store URL must not contain a key or password: it is shown in lists and logs"
                    .to_owned(),
            );
        }
        let host = url.host_str().unwrap_or_default().to_owned();
        if host.is_empty() {
            return Err(format!("'{text}' has no host or bucket"));
        }

        let mut settings = BTreeMap::new();
        for (name, value) in url.query_pairs() {
            settings.insert(name.into_owned(), value.into_owned());
        }
        let known: &[&str] = match url.scheme() {
            "s3" => &SETTINGS,
            _ => &[],
        };
        if let Some(name) = settings.keys().find(|name| !known.contains(&name.as_str())) {
            return Err(match known {
                [] => format!("'{text}' takes no settings"),
                known => format!(
                    "'{name}' is not a bucket setting: use one of {}",
                    known.join(", ")
                ),
            });
        }

        match url.scheme() {
            "s3" => Ok(Self::S3 {
                bucket: host,
                prefix: url.path().trim_matches('/').to_owned(),
                settings,
            }),
            "sftp" => Ok(Self::Sftp {
                login: SftpLogin {
                    host,
                    user,
                    port: url.port(),
                },
                path: match url.path().strip_prefix("/~/") {
                    Some("") => ".".to_owned(),
                    Some(below) => below.trim_end_matches('/').to_owned(),
                    None => format!("/{}", url.path().trim_matches('/')),
                },
            }),
            other => Err(format!(
                "'{other}' is not a supported store type: use a directory, sftp://HOST/PATH or s3://BUCKET/PREFIX"
            )),
        }
    }
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::Sftp { login, path } if path.starts_with('/') => {
                write!(f, "sftp://{login}{path}")
            }
            Self::Sftp { login, path } => write!(f, "sftp://{login}/~/{path}"),
            Self::S3 { bucket, prefix, .. } if prefix.is_empty() => write!(f, "s3://{bucket}"),
            Self::S3 { bucket, prefix, .. } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<StoreLocation, String> {
        StoreLocation::parse(text, Path::new("/srv"))
    }

    #[test]
    fn directory_sftp_and_s3_locations_are_parsed() {
        for (text, shown) in [
            ("/mnt/nas", "/mnt/nas"),
            ("nas", "/srv/nas"),
            ("sftp://Backup_1/srv/sets/", "sftp://Backup_1/srv/sets"),
            ("sftp://box/~/sets", "sftp://box/~/sets"),
            ("sftp://box", "sftp://box/"),
            ("sftp://a@b.org@box:23/~/", "sftp://a@b.org@box:23/~/."),
            ("s3://sets", "s3://sets"),
            (
                "s3://sets/prod/a/?region=eu-1&endpoint=https://minio:9000",
                "s3://sets/prod/a",
            ),
        ] {
            assert_eq!(parse(text).expect("a store").to_string(), shown);
        }

        let Ok(StoreLocation::S3 { settings, .. }) = parse("s3://b?endpoint=https://minio:9000")
        else {
            panic!("a bucket");
        };
        assert_eq!(settings["endpoint"], "https://minio:9000");

        for (text, why) in [
            ("", "empty"),
            ("s3:///sets", "no host or bucket"),
            ("s3://b?secret=x", "'secret' is not a bucket setting"),
            ("sftp://h/x?a=b", "takes no settings"),
            ("ftp://h/x", "'ftp' is not a supported store type"),
            ("sftp://me:hunter2@h/x", "must not contain"),
            ("s3://hunter2@b", "must not contain"),
            ("s3://key:hunter2@b", "must not contain"),
        ] {
            let message = parse(text).expect_err(text);
            assert!(
                message.contains(why) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
