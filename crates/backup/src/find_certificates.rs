//! Finds the certificates and their keys in a node's tar archive. Nothing is written to disk.

use super::api_server_references::clean_path;
use super::certificate::CertificateInfo;
use super::public_key::public_key;
use kopsrun_cluster::pki::reissue::IssuedCertificate;
use kopsrun_safe_types::foreign::HostPath;
use kopsrun_safe_types::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read};
use tar::{Archive, EntryType};
use x509_parser::pem::Pem;

/// The size limit in bytes. A larger file is not a certificate, a key or a kubeconfig.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The result of the search for a certificate's private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// The key exists and belongs to the certificate.
    Match,
    /// The key exists, but belongs to another certificate.
    Mismatch,
    /// The key exists, but has a format that kopsrun can't read.
    Unread,
    /// No key was found, as is usual for an external CA.
    None,
}

/// A certificate and where it was found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FoundCertificate {
    /// The file's path. For a kubeconfig, `#` and the entry's name follow.
    pub place: String,
    #[serde(flatten)]
    pub certificate: CertificateInfo,
    pub key: KeyState,
    /// Octal permissions of the file that holds the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_mode: Option<String>,
}

/// Marks the name of an old file that `certs renew` has kept beside the new one. Such files are ignored.
pub const BEFORE: &str = ".before-";

/// A file of a node.
#[derive(Clone)]
pub struct HostFile {
    pub mode: u32,
    /// The owner's name, or the numeric id if the node has no name for it.
    pub owner: String,
    pub group: String,
    pub bytes: Secret<Vec<u8>>,
}

/// A file's octal mode, owner and group, in the form that modules take as arguments.
pub type FileRights = [String; 3];

impl HostFile {
    pub fn rights(&self) -> FileRights {
        let mode = format!("{:04o}", self.mode);
        [mode, self.owner.clone(), self.group.clone()]
    }
}

/// Returns the small files in the tar by absolute path, without the old copies that [`BEFORE`] marks.
///
/// # Errors
/// The tar is malformed.
pub fn files(tar: &[u8]) -> io::Result<BTreeMap<String, HostFile>> {
    let mut files = BTreeMap::new();
    let name = |name: Option<&[u8]>, id: u64| match name.map(String::from_utf8_lossy) {
        Some(name) if !name.is_empty() => name.into_owned(),
        _ => id.to_string(),
    };

    for entry in Archive::new(tar).entries()? {
        let mut entry = entry?;
        let header = entry.header().clone();
        if header.entry_type() != EntryType::Regular || header.size()? > MAX_FILE_BYTES {
            continue;
        }
        let path = format!("/{}", entry.path()?.display());
        // A path with `..` would be written to another directory on the next node.
        if path.contains(BEFORE) || HostPath::new(&path).is_none() {
            continue;
        }

        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        let content = HostFile {
            // Drop the setuid bit, which could give root access on the next node.
            mode: header.mode()? & 0o777,
            owner: name(header.username_bytes(), header.uid()?),
            group: name(header.groupname_bytes(), header.gid()?),
            bytes: Secret::new(bytes),
        };
        files.insert(path, content);
    }
    Ok(files)
}

/// Maps the path of each symbolic link in the tar to the absolute path of its target.
///
/// # Errors
/// The tar is malformed.
pub fn links(tar: &[u8]) -> io::Result<BTreeMap<String, String>> {
    let mut links = BTreeMap::new();
    for entry in Archive::new(tar).entries()? {
        let entry = entry?;
        let is_link = entry.header().entry_type() == EntryType::Symlink;
        if let Some(target) = entry.link_name()?
            && is_link
        {
            let path = format!("/{}", entry.path()?.display());
            let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
            let target = clean_path(directory, &target.to_string_lossy());
            if let Some(target) = target {
                links.insert(path, target);
            }
        }
    }
    Ok(links)
}

/// A CA whose private key is on the host.
#[derive(Debug, Clone)]
pub struct AuthorityWithKey {
    pub issued: IssuedCertificate,
    /// The path of the file with the certificate.
    pub path: String,
    /// The path of the file with the private key.
    pub key: String,
}

/// Returns the CAs in `files` whose private key is also in `files`. A CA may be anywhere in a
/// bundle or chain, and its key file may have any name.
pub fn find_authorities(files: &BTreeMap<String, HostFile>) -> Vec<AuthorityWithKey> {
    let keys = list_keys(files);
    let mut matched: Vec<AuthorityWithKey> = Vec::new();
    let mut guessed: Vec<AuthorityWithKey> = Vec::new();

    for (path, file) in files {
        let all = IssuedCertificate::read_all(file.bytes.expose());
        let with_key = |issued: &IssuedCertificate, key: String| AuthorityWithKey {
            issued: issued.clone(),
            path: path.clone(),
            key,
        };

        let matched_before = matched.len();
        for ca in all.iter().filter(|issued| issued.ca) {
            if let Some(key) = match_key(path, ca.pem().as_bytes(), &keys) {
                matched.push(with_key(ca, key));
            }
        }

        // No key matches, so guess it by its file name. openssl may read a key that kopsrun can't,
        // and it explains what is wrong with an unusable key.
        if matched.len() == matched_before && all.iter().all(|issued| issued.ca) {
            let key = key_names(path)
                .into_iter()
                .find(|key| files.contains_key(key));
            guessed.extend(all.last().zip(key).map(|(ca, key)| with_key(ca, key)));
        }
    }

    // Prefer a CA's own file: it says more about the CA's use than a chain that repeats the CA.
    matched.sort_by_key(|ca| !key_names(&ca.path).contains(&ca.key));
    matched.extend(guessed);
    matched
}

/// Returns the path of the file with the key of the first certificate in `path`, or `None` if there
/// is no such file. It looks for the usual name first, then for matching content. The result may be
/// `path` itself.
pub fn find_key(path: &str, files: &BTreeMap<String, HostFile>) -> Option<String> {
    let named = key_names(path)
        .into_iter()
        .find(|key| files.contains_key(key));
    named.or_else(|| match_key(path, files.get(path)?.bytes.expose(), &list_keys(files)))
}

/// Returns the path of each file with a private key, and the bits of its public key.
fn list_keys(files: &BTreeMap<String, HostFile>) -> Vec<(&String, Vec<u8>)> {
    let keys = files.iter().filter_map(|(path, file)| {
        let block = private_key_block(file.bytes.expose())?;
        let contents = Secret::new(block.contents);
        Some((path, public_key(&block.label, contents.expose())?))
    });
    keys.collect()
}

/// Returns the path of the key that matches the first certificate in the PEM text `certificate`, or
/// `None` if no key matches. A key with the usual name for `path` is preferred.
fn match_key(path: &str, certificate: &[u8], keys: &[(&String, Vec<u8>)]) -> Option<String> {
    let (_, bits) = CertificateInfo::all(certificate).into_iter().next()?;
    let matching = keys.iter().filter(|(_, key)| *key == bits);
    let best = matching.min_by_key(|(key, _)| !key_names(path).contains(key));
    best.map(|(key, _)| (*key).clone())
}

fn private_key_block(pem: &[u8]) -> Option<Pem> {
    let mut blocks = Pem::iter_from_buffer(pem).filter_map(Result::ok);
    blocks.find(|block| block.label.ends_with("PRIVATE KEY"))
}

/// Returns the certificate, key and kubeconfig files that are empty, truncated or overwritten, as
/// after a full disk or a crash.
pub fn damaged_files(files: &BTreeMap<String, HostFile>) -> impl Iterator<Item = &String> {
    let is_damaged = |path: &str, content: &[u8]| {
        let text = String::from_utf8_lossy(content);
        let has_name = [".pem", ".crt", ".key", ".conf"].map(|end| path.ends_with(end));
        let is_cut_off = text.matches("-----BEGIN ").count() > text.matches("-----END ").count();
        let is_unreadable = text.starts_with("-----BEGIN CERTIFICATE-----")
            && CertificateInfo::all(content).is_empty();
        // A certificate in DER has no such line either, but it is no valid UTF-8.
        let is_overwritten = path.ends_with(".crt")
            && str::from_utf8(content).is_ok()
            && !text.contains("-----BEGIN ");
        has_name.contains(&true)
            && (text.trim().is_empty() || is_cut_off || is_unreadable || is_overwritten)
    };
    let damaged = files
        .iter()
        .filter(move |(path, file)| is_damaged(path, file.bytes.expose()));
    damaged.map(|(path, _)| path)
}

/// Returns the usual paths of a certificate's key: `x-key.pem` for `x.pem` (kubespray), and `x.key`
/// for `x.crt` (kubeadm).
pub fn key_names(path: &str) -> Vec<String> {
    [(".pem", "-key.pem"), (".crt", ".key")]
        .iter()
        .filter_map(|(end, key)| Some(format!("{}{key}", path.strip_suffix(end)?)))
        .collect()
}

/// Checks whether `key` belongs to the first certificate in `certificate`. Both are PEM texts.
pub fn key_of(certificate: &[u8], key: &[u8]) -> KeyState {
    let first = CertificateInfo::all(certificate).into_iter().next();
    let (Some((_, bits)), Some(block)) = (first, private_key_block(key)) else {
        return KeyState::None;
    };

    let contents = Secret::new(block.contents);
    match public_key(&block.label, contents.expose()) {
        None => KeyState::Unread,
        Some(key) if key == bits => KeyState::Match,
        Some(_) => KeyState::Mismatch,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_archives_are_read_or_refused() {
        let mut tar = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(5);
        header.set_mode(0o600);
        tar.append_data(&mut header, "etc/x/a.crt", &b"-----"[..])
            .expect("taken");
        tar.append_link(&mut tar::Header::new_gnu(), "etc/x/b", "../../../root")
            .expect("taken");
        let sample = tar.into_inner().expect("whole");
        fuzz_support::feed("archive", &[&sample], |input| {
            drop(files(input).map(|files| find_authorities(&files)));
            drop(links(input));
        });
    }
}
