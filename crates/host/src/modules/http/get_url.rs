//! `get_url`: a file from a server.

use super::{
    ARGS, HttpConnection, HttpRequest, HttpResponse, RequestDirectory, disposition, file_name,
};
use crate::files;
use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, describe};
use crate::modules::replace_file::{self, ContentStream, RewriteOptions};
use crate::spec::join;
use crate::{
    ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec, ReturnSpec,
};
use serde::Deserialize;
use sha2::Digest;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

#[derive(Deserialize)]
pub struct GetUrl {
    dest: String,
    checksum: String,
    timeout: u64,
    tmp_dest: Option<String>,
    #[serde(flatten)]
    connection: HttpConnection,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

const OWN: [ArgSpec; 6] = [
    ArgSpec::new("dest", ArgKind::Path, "Destination file or directory.").required(),
    ArgSpec::new(
        "checksum",
        ArgKind::Str,
        "ALGORITHM:HASH, or ALGORITHM:URL of a checksum file (md5, sha1, sha224, sha256, sha384, sha512).",
    )
    .default(""),
    ArgSpec::new("timeout", ArgKind::Int, "Timeout in seconds, for connecting and for a stalled transfer.").default("10"),
    ArgSpec::new("tmp_dest", ArgKind::Path, "Directory for the temporary download file."),
    ArgSpec::new("backup", ArgKind::Bool, "Keep a timestamped backup of the old file.").default("no"),
    ArgSpec::new("validate", ArgKind::Str, "Command that validates the new content. %s stands for the file."),
];

const ALL: [ArgSpec; 33] = join::<14, 19, 33>(join::<6, 8, 14>(OWN, ownership::ARGS), ARGS);

impl Module for GetUrl {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "get_url",
        "Downloads a file to the host with the host's curl.",
        &ALL,
    )
    .with_return_values(&[
        ReturnSpec::new(
            "dest, src, url",
            "The file, the temporary file, and the URL after redirects.",
        ),
        ReturnSpec::new(
            "checksum_src, checksum_dest, md5sum",
            "Checksums of the download and of the existing file.",
        ),
        ReturnSpec::new(
            "status_code, msg, elapsed",
            "The server's response, and the elapsed seconds.",
        ),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new("secontext", "The SELinux context, if SELinux is enabled."),
        ReturnSpec::new(
            "owner, group, uid, gid, mode, size, state",
            "Ownership, mode, size and type of the file.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let dest = cx.expand(&self.dest);
        let expected = self.expected_checksum(cx)?;
        let mut since = None;
        if !dest.is_dir() && dest.exists() {
            let same = match &expected {
                Some(expected) => Some(expected.matches_file(&dest)?),
                None => None,
            };
            if same == Some(true) {
                return self.keep_file(cx, &dest);
            }
            // Without a hash the server is asked whether its file is newer.
            if same.is_none() && !self.connection.force {
                since = last_modified(&dest);
            }
        }
        self.download(cx, &dest, expected.as_ref(), since)
    }
}

impl GetUrl {
    /// The file is there and stays.
    fn keep_file(&self, cx: &ModuleContext, dest: &Path) -> Result<ModuleOutcome, ModuleFailure> {
        let mut changes = OwnershipDiff::for_path(dest);
        let changed = self.ownership.resolve(cx)?.apply(cx, dest, &mut changes)?;
        let outcome = ModuleOutcome::changed(changed)
            .msg("file already exists")
            .with("url", self.connection.url.as_str())
            .with("elapsed", 0);
        Ok(self.add_dest_facts(outcome, dest))
    }

    fn add_dest_facts(&self, mut outcome: ModuleOutcome, dest: &Path) -> ModuleOutcome {
        outcome
            .data
            .insert("dest".to_owned(), dest.to_string_lossy().into());
        outcome.data.extend(describe(dest));
        outcome
    }

    fn send_request(
        &self,
        cx: &ModuleContext,
        connection: &HttpConnection,
        method: &str,
        output: &Path,
        since: Option<String>,
    ) -> Result<HttpResponse, ModuleFailure> {
        let response = connection.send(
            cx,
            &HttpRequest {
                method,
                body: None,
                headers: since
                    .map(|time| ("If-Modified-Since", time))
                    .into_iter()
                    .collect(),
                follow: true,
                timeout: self.timeout,
                unix_socket: None,
                output,
            },
        )?;
        // 206 comes for a header Range of the task.
        if [200, 206, 304].contains(&response.status) {
            return Ok(response);
        }
        let failure = if response.status < 0 {
            response.failure(response.reason.clone())
        } else {
            let reason = format!("HTTP Error {}: {}", response.status, response.reason);
            ModuleFailure::new(format!("Request failed: {reason}"))
                .words("Request failed")
                .with("response", reason)
        };
        Err(failure
            .with("status_code", response.status)
            .with("url", connection.url.as_str())
            .with("dest", self.dest.as_str())
            .with("elapsed", response.elapsed))
    }

    fn download(
        &self,
        cx: &ModuleContext,
        dest: &Path,
        expected: Option<&ExpectedChecksum>,
        since: Option<String>,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let scratch = RequestDirectory::new()?;
        let method = if cx.check() { "HEAD" } else { "GET" };
        let temporary = match &self.tmp_dest {
            Some(dir) => cx
                .expand(dir)
                .join(format!(".kopsrun-{}", files::random_hex())),
            None => scratch.file("content"),
        };
        let response = self.send_request(cx, &self.connection, method, &temporary, since);
        let result = response.and_then(|response| {
            let placed = self.place(cx, dest, expected, &response, &temporary);
            placed.map_err(|failure| with_closed_directory(failure, dest))
        });
        // In the directory of the task it isn't removed with the others.
        fs::remove_file(&temporary).ok();
        result
    }

    fn place(
        &self,
        cx: &ModuleContext,
        dest: &Path,
        expected: Option<&ExpectedChecksum>,
        response: &HttpResponse,
        temporary: &Path,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let dest = self.destination_file(dest, response)?;
        let outcome = ModuleOutcome::ok()
            .with("url", self.connection.url.as_str())
            .with("status_code", response.status)
            .with("elapsed", response.elapsed)
            .msg(format!(
                "{} ({} bytes)",
                if response.reason.is_empty() {
                    "OK"
                } else {
                    &response.reason
                },
                response
                    .header("content_length")
                    .parse()
                    .unwrap_or(response.size)
            ));
        let wanted = self.ownership.resolve(cx)?;
        let mut changes = OwnershipDiff::for_path(&dest);
        if response.status == 304 {
            let mut outcome = outcome;
            outcome.changed = wanted.apply(cx, &dest, &mut changes)?;
            return Ok(self.add_dest_facts(outcome, &dest));
        }
        if cx.check() {
            self.rewrite.check_writable(&dest)?;
            // What the content will be isn't known before it is here.
            let mut outcome = outcome;
            outcome.changed = true;
            return Ok(self.add_dest_facts(outcome, &dest));
        }
        // An empty answer makes no file.
        if !temporary.exists() {
            fs::write(temporary, b"")
                .map_err(|error| ModuleFailure::io("cannot write", temporary, &error))?;
        }
        if let Some(expected) = expected
            && !expected.matches_file(temporary)?
        {
            return Err(ModuleFailure::new(format!(
                "The checksum for {} did not match {}; it was {}.",
                dest.display(),
                expected.hash,
                expected.hash_file(temporary)?
            )));
        }
        let failed = |error: std::io::Error| ModuleFailure::io("cannot read", temporary, &error);
        let new = files::sha1(temporary).map_err(failed)?;
        let old = fs::symlink_metadata(&dest).ok();
        let before = if old.as_ref().is_some_and(fs::Metadata::is_file) {
            files::sha1(&dest).ok()
        } else {
            None
        };
        let mut outcome = outcome
            .with("checksum_src", new.as_str())
            .with("checksum_dest", before.clone())
            .with("md5sum", files::md5(temporary).map_err(failed)?);
        if before.as_deref() != Some(&new) {
            let mut input = File::open(temporary).map_err(failed)?;
            let size = input.metadata().map_err(failed)?.len();
            let mut content = ContentStream {
                input: &mut input,
                size,
            };
            let attributes = wanted.attributes(old.as_ref());
            if let Some(backup) = self.rewrite.put(cx, &dest, attributes, &mut content)? {
                outcome = outcome.with("backup_file", backup.to_string_lossy());
            }
            outcome.changed = true;
        }
        outcome.changed |= wanted.apply(cx, &dest, &mut changes)?;
        Ok(self.add_dest_facts(outcome, &dest))
    }

    /// The file that is meant; in a directory its name is the server's or that in the URL.
    fn destination_file(
        &self,
        dest: &Path,
        response: &HttpResponse,
    ) -> Result<PathBuf, ModuleFailure> {
        if !dest.is_dir() {
            let dir = files::parent(dest);
            if dir.is_dir() {
                return Ok(dest.to_path_buf());
            }
            return Err(ModuleFailure::new(format!(
                "Destination {} does not exist (create it with `file: state=directory`)",
                dir.display()
            ))
            .words(format!("Destination {} does not exist", dir.display())));
        }
        let name = disposition(response.header("content_disposition"))
            .or_else(|| file_name(&response.url))
            .unwrap_or("index.html");
        Ok(dest.join(name))
    }

    fn expected_checksum(
        &self,
        cx: &ModuleContext,
    ) -> Result<Option<ExpectedChecksum>, ModuleFailure> {
        if self.checksum.is_empty() {
            return Ok(None);
        }
        let (algorithm, value) = self.checksum.split_once(':').ok_or_else(|| {
            ModuleFailure::new("The checksum parameter has to be in format <algorithm>:<checksum>")
        })?;
        let algorithm = algorithm.trim().to_lowercase();
        let value = value.trim();
        if !ALGORITHMS.contains(&algorithm.as_str()) {
            return Err(ModuleFailure::new(format!(
                "checksum: unknown algorithm {algorithm:?} (known: {})",
                ALGORITHMS.join(", ")
            )));
        }
        let is_url = ["http://", "https://", "ftp://", "file://"]
            .iter()
            .any(|scheme| value.starts_with(scheme));
        let hash = if is_url {
            self.checksum_from_list(cx, value)?
        } else {
            value.to_lowercase()
        };
        if hash.is_empty() || !hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(
                ModuleFailure::new(format!("The checksum format is invalid: {hash:?}"))
                    .words("The checksum format is invalid"),
            );
        }
        Ok(Some(ExpectedChecksum { algorithm, hash }))
    }

    /// The hash of the file in a list of hashes.
    fn checksum_from_list(&self, cx: &ModuleContext, url: &str) -> Result<String, ModuleFailure> {
        let scratch = RequestDirectory::new()?;
        let output = scratch.file("list");
        let connection = self.connection.with_url(url);
        self.send_request(cx, &connection, "GET", &output, None)?;
        let text = fs::read_to_string(&output).map_err(|error| {
            ModuleFailure::new(format!("cannot read the checksum file {url}: {error}"))
        })?;
        let name = file_name(&self.connection.url).unwrap_or_default();
        find_hash(&text, name).ok_or_else(|| {
            ModuleFailure::new(format!(
                "Unable to find a checksum for file '{name}' in '{url}'"
            ))
        })
    }
}

impl HttpConnection {
    /// The same way to another place.
    fn with_url(&self, url: &str) -> Self {
        Self {
            url: url.to_owned(),
            headers: self.headers.clone(),
            url_username: self.url_username.clone(),
            url_password: self.url_password.clone(),
            client_cert: self.client_cert.clone(),
            client_key: self.client_key.clone(),
            ca_path: self.ca_path.clone(),
            ciphers: self.ciphers.clone(),
            http_agent: self.http_agent.clone(),
            ..*self
        }
    }
}

/// When a file was changed, as HTTP writes times.
fn last_modified(file: &Path) -> Option<String> {
    let time = fs::metadata(file).and_then(|meta| meta.modified()).ok()?;
    let time = jiff::Timestamp::try_from(time).ok()?;
    Some(time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string())
}

/// Lines of `HASH  NAME` (also `*NAME` and `./NAME`), or nothing but one hash.
pub(super) fn find_hash(text: &str, name: &str) -> Option<String> {
    let lines: Vec<Vec<&str>> = text
        .lines()
        .map(|line| line.split_whitespace().collect())
        .filter(|words: &Vec<&str>| !words.is_empty())
        .collect();
    let found = match &lines[..] {
        [only] if only.len() == 1 => only[0],
        _ => lines.iter().find_map(|words| match words[..] {
            [hash, file] => {
                let file = file.strip_prefix('*').unwrap_or(file);
                (file.strip_prefix("./").unwrap_or(file) == name).then_some(hash)
            }
            _ => None,
        })?,
    };
    Some(found.to_lowercase())
}

const ALGORITHMS: &[&str] = &["md5", "sha1", "sha224", "sha256", "sha384", "sha512"];

struct ExpectedChecksum {
    algorithm: String,
    /// Hexadecimal, small letters.
    hash: String,
}

impl ExpectedChecksum {
    fn matches_file(&self, file: &Path) -> Result<bool, ModuleFailure> {
        Ok(self.hash_file(file)? == self.hash)
    }

    fn hash_file(&self, file: &Path) -> Result<String, ModuleFailure> {
        match self.algorithm.as_str() {
            "md5" => digest::<md5::Md5>(file),
            "sha224" => digest::<sha2::Sha224>(file),
            "sha256" => digest::<sha2::Sha256>(file),
            "sha384" => digest::<sha2::Sha384>(file),
            "sha512" => digest::<sha2::Sha512>(file),
            _ => files::sha1(file),
        }
        .map_err(|error| ModuleFailure::io("cannot read", file, &error))
    }
}

fn digest<D: Digest>(file: &Path) -> std::io::Result<String> {
    let mut hasher = D::new();
    let mut input = File::open(file)?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// Adds Ansible's words where the file could not be written because of its directory.
fn with_closed_directory(failure: ModuleFailure, dest: &Path) -> ModuleFailure {
    let dir = if dest.is_dir() {
        dest
    } else {
        files::parent(dest)
    };
    if replace_file::is_directory_closed(&dir.join("file")) {
        failure.os_words(|_| format!("Destination {} is not writable", dir.display()))
    } else {
        failure
    }
}
