//! The file of a bundle: a tar archive with `bundle.json` first, then the packages and one archive
//! for each image.

use super::image_name::ImageName;
use kopsrun_backup::archive::digest;
use kopsrun_facts::platform::MachinePlatform;
use kopsrun_safe_types::foreign::{FileName, JoinName};
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::hint::suggest_command;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const MANIFEST: &str = "bundle.json";
const MANIFEST_LIMIT: u64 = 4 << 20;
pub(crate) const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleFile {
    pub name: FileName,
    pub sha256: String,
    /// The image in this file, or `None` if the file belongs to the package repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageName>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleManifest {
    pub format: u32,
    /// The Kubernetes version, such as `1.35.1`.
    pub version: String,
    pub platform: MachinePlatform,
    /// The files, in their order in the archive.
    pub files: Vec<BundleFile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BundleArchive {
    pub path: PathBuf,
    pub manifest: BundleManifest,
}

impl BundleArchive {
    /// Reads only the manifest.
    pub fn open(path: &Path) -> Result<Self, OperationError> {
        let manifest = read_manifest(path).map_err(|why| {
            OperationError::new(format!(
                "{} can't be read as a bundle: {why}",
                path.display()
            ))
            .hint(suggest_command(
                "`kube_bundle` names a bundle, or a directory of bundles; to create one",
                "kopsrun bundle",
            ))
        })?;
        Ok(Self {
            path: path.to_owned(),
            manifest,
        })
    }

    /// Packs the manifest's files from `dir`. The bundle gets its final name only when complete.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let part = self.path.with_extension("part");
        let written = self.pack_files(dir, &part);
        if written.is_err() {
            fs::remove_file(&part).ok();
        }
        written.and_then(|()| fs::rename(&part, &self.path))
    }

    fn pack_files(&self, dir: &Path, to: &Path) -> io::Result<()> {
        let mut tar = tar::Builder::new(File::create(to)?);
        let mut append = |name: &str, size: u64, content: &mut dyn Read| {
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(size);
            tar.append_data(&mut header, name, content)
        };

        let text = serde_json::to_vec_pretty(&self.manifest)?;
        append(MANIFEST, text.len() as u64, &mut text.as_slice())?;
        for file in &self.manifest.files {
            let mut content = File::open(dir.entry(&file.name))?;
            append(&file.name, content.metadata()?.len(), &mut content)?;
        }
        tar.into_inner()?.sync_all()
    }

    /// Writes all files into `dir`, and compares each with its hash. Only these copies are used
    /// afterwards.
    pub fn unpack(&self, dir: &Path) -> Result<(), OperationError> {
        let failed = |error: io::Error| {
            let path = self.path.display();
            let dir = dir.display();
            OperationError::new(format!("{path} can't be unpacked into {dir}: {error}"))
                .hint("check that the bundle was copied completely, and that the controller has space for it")
        };

        fs::create_dir_all(dir).map_err(failed)?;
        let mut tar = tar::Archive::new(File::open(&self.path).map_err(failed)?);
        let mut entries = tar.entries().map_err(failed)?.skip(1);
        for file in &self.manifest.files {
            // The names and types of the archive's entries are never used.
            let to = dir.entry(&file.name);
            let entry = entries.next();
            let entry = entry.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
            let copied = entry.and_then(|mut entry| io::copy(&mut entry, &mut File::create(&to)?));
            let (sha256, _) = copied.and_then(|_| digest(&to)).map_err(failed)?;
            if sha256 != file.sha256 {
                return Err(OperationError::new(format!(
                    "the bundle {} is damaged: {} doesn't match its SHA-256 hash",
                    self.path.display(),
                    file.name
                ))
                .hint("copy the bundle from the connected machine again"));
            }
        }
        Ok(())
    }
}

fn read_manifest(path: &Path) -> io::Result<BundleManifest> {
    let mut tar = tar::Archive::new(File::open(path)?);
    let first = tar.entries()?.next().and_then(Result::ok);
    let first = first.filter(|entry| *entry.path_bytes() == *MANIFEST.as_bytes());
    let first =
        first.ok_or_else(|| io::Error::other(format!("it doesn't begin with {MANIFEST}")))?;
    if first.size() > MANIFEST_LIMIT {
        let why = format!(
            "its {MANIFEST} is larger than the limit of {} MiB",
            MANIFEST_LIMIT >> 20
        );
        return Err(io::Error::other(why));
    }
    let text = io::BufReader::new(first);
    let manifest: BundleManifest = serde_json::from_reader(text)?;

    match manifest.format {
        // The version becomes part of paths and scripts on hosts.
        FORMAT
            if !manifest
                .version
                .chars()
                .all(|c| c.is_ascii_digit() || c == '.') =>
        {
            Err(io::Error::other("its version is not like 1.35.1"))
        }
        FORMAT => Ok(manifest),
        other => Err(io::Error::other(format!(
            "its format {other} needs a newer kopsrun"
        ))),
    }
}

/// Writes a bundle with one package into `dir`.
#[cfg(any(test, feature = "test-support"))]
pub fn write_bundle(dir: &Path, version: &str, platform: &str) -> BundleArchive {
    fs::write(dir.join("kubelet.deb"), "the kubelet").expect("written");
    let file = BundleFile {
        name: FileName::made_of("kubelet.deb"),
        sha256: digest(&dir.join("kubelet.deb")).expect("a hash").0,
        image: None,
    };
    let bundle = BundleArchive {
        path: dir.entry(format!("{version} {platform}.tar")),
        manifest: BundleManifest {
            format: FORMAT,
            version: version.to_owned(),
            platform: MachinePlatform::parse(platform).expect("a platform"),
            files: vec![file],
        },
    };
    bundle.write(dir).expect("written");
    bundle
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_is_used_only_as_it_was_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let bundle = write_bundle(dir.path(), "1.35.1", "debian 12 x86_64 apt");
        let to = dir.path().join("unpacked");
        let bytes = fs::read(&bundle.path).expect("read");

        let use_as = |content: &[u8]| {
            fs::write(&bundle.path, content).expect("written");
            let used = BundleArchive::open(&bundle.path).and_then(|read| read.unpack(&to));
            used.err().map(|why| why.message).unwrap_or_default()
        };
        let replace = |old: &str, new: &str| {
            let at = bytes
                .windows(old.len())
                .position(|part| part == old.as_bytes());
            let at = at.expect(old);
            [&bytes[..at], new.as_bytes(), &bytes[at + old.len()..]].concat()
        };

        assert_eq!(use_as(&bytes), "");
        assert_eq!(
            fs::read(to.join("kubelet.deb")).expect("read"),
            b"the kubelet"
        );
        assert!(use_as(&replace("the kubelet", "bad kubelet")).contains("is damaged"));
        assert!(use_as(&replace("kubelet.deb", "../belt.deb")).contains("not a valid"));
        assert!(use_as(&replace("\"format\": 1", "\"format\": 2")).contains("newer kopsrun"));
        assert!(use_as(&bytes[..1024]).contains("can't be unpacked"));
        assert!(use_as(b"text").contains("can't be read as a bundle"));
    }
}
