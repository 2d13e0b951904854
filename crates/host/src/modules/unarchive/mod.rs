//! `unarchive`: the files of an archive, unpacked by the host's tar or unzip.

mod tar;
#[cfg(test)]
mod tests;
mod zip;

use crate::files::random_hex;
use crate::modules::http::download::download;
use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, describe};
use crate::os_error::OsError;
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ProcessOutput, ReturnSpec, globs,
};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// What the controller calls the archive.
const BLOB: &str = "content";

#[derive(Deserialize)]
pub struct UnarchiveArgs {
    src: Option<String>,
    dest: String,
    remote_src: bool,
    copy: bool,
    creates: Option<String>,
    list_files: bool,
    keep_newer: bool,
    include: Option<Vec<String>>,
    exclude: Option<Vec<String>>,
    extra_opts: Option<Vec<String>>,
    validate_certs: bool,
    #[serde(flatten)]
    ownership: OwnershipArgs,
}

const OWN: [ArgSpec; 14] = [
    ArgSpec::new(
        "src",
        ArgKind::Path,
        "The archive on the controller. With remote_src: a path on the host, or a URL that the host downloads.",
    )
    .required(),
    ArgSpec::new(
        "dest",
        ArgKind::Path,
        "Directory to unpack into. It must exist.",
    )
    .required(),
    ArgSpec::new("remote_src", ArgKind::Bool, "src is on the host.").default("no"),
    ArgSpec::new(
        "copy",
        ArgKind::Bool,
        "Old argument: the opposite of remote_src.",
    )
    .default("yes"),
    ArgSpec::new("creates", ArgKind::Path, "Do nothing if this path exists."),
    ArgSpec::new("list_files", ArgKind::Bool, "Return the list of files in the archive.").default("no"),
    ArgSpec::new(
        "keep_newer",
        ArgKind::Bool,
        "Don't replace files that are newer.",
    )
    .default("no"),
    ArgSpec::new("include", ArgKind::List, "Extract only these files."),
    ArgSpec::new("exclude", ArgKind::List, "Do not extract these files."),
    ArgSpec::new("extra_opts", ArgKind::List, "Options for tar or unzip."),
    ArgSpec::new(
        "validate_certs",
        ArgKind::Bool,
        "Verify the server's TLS certificate, if src is a URL.",
    )
    .default("yes"),
    ArgSpec::new(
        "decrypt",
        ArgKind::Bool,
        "Decrypt a vault-encrypted src on the controller.",
    )
    .default("yes"),
    ArgSpec::new("io_buffer_size", ArgKind::Int, "Has no effect.").default("65536"),
    ArgSpec::new("unsafe_writes", ArgKind::Bool, "Has no effect.").default("no"),
];

const ALL: [ArgSpec; 22] = join(OWN, ownership::ARGS);

impl Module for UnarchiveArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "unarchive",
        "Unpacks a tar archive (plain, gzip, bzip2, xz or zstd) with the host's tar, or a zip archive with its unzip.",
        &ALL,
    )
    .rules(&[ArgRule::Exclusive(&["include", "exclude"])])
.with_return_values(&[ReturnSpec::new("dest, src, handler", "The directory, the archive, and the kind of archive."),ReturnSpec::new("files", "The files in the archive, with list_files."),ReturnSpec::new("owner, group, uid, gid, mode, size, state", "Ownership, mode, size and type of the file.")]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let dest = cx.expand(&self.dest);
        if let Some(creates) = &self.creates
            && !globs::glob(&cx.expand(creates).to_string_lossy()).is_empty()
        {
            let mut skipped = ModuleOutcome::ok().msg(format!("skipped, since {creates} exists"));
            skipped.skipped = true;
            return Ok(skipped);
        }
        if !dest.is_dir() {
            return Err(ModuleFailure::new(format!(
                "dest '{}' must be an existing dir (create it with `file: state=directory`)",
                dest.display()
            ))
            .words(format!("dest '{}' must be an existing dir", dest.display())));
        }
        let got = self.receive(cx)?;
        let named = self.src.as_deref().map(|src| cx.expand(src));
        let src = match (&got, named) {
            (Some(got), _) => got.0.clone(),
            (None, Some(src)) => src,
            (None, None) => return Err(ModuleFailure::new("unarchive needs src")),
        };
        let format = ArchiveFormat::detect_format(&src)?;
        let archive = ArchiveReader {
            cx,
            task: &self,
            src: &src,
            dest: &dest,
            format,
        };
        archive.unpack()
    }
}

/// An archive that came for this task, of the controller or of a server.
struct ReceivedArchive(PathBuf);

impl Drop for ReceivedArchive {
    fn drop(&mut self) {
        // Nothing more can be done about a file that can't be removed.
        fs::remove_file(&self.0).ok();
    }
}

impl UnarchiveArgs {
    /// The archive that the controller or a server offers, as a file of this host.
    fn receive(&self, cx: &ModuleContext) -> Result<Option<ReceivedArchive>, ModuleFailure> {
        let is_sent = cx.blob_ref(BLOB).is_some();
        let url = self.src.as_deref().filter(|src| src.contains("://"));
        if !is_sent && !self.remote_src && self.copy {
            return Err(ModuleFailure::new(
                "unarchive needs a src on the controller, or remote_src: true",
            ));
        }
        if !is_sent && url.is_none() {
            return Ok(None);
        }
        let path = std::env::temp_dir().join(format!(".kopsrun-{}", random_hex()));
        let failed = |error: &std::io::Error| ModuleFailure::io("cannot write", &path, error);
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
            .map_err(|error| failed(&error))?;
        let got = ReceivedArchive(path.clone());
        match url {
            Some(url) if !is_sent => download(cx, url, self.validate_certs, &path)?,
            _ => {
                std::io::copy(&mut cx.blob(BLOB)?, &mut file).map_err(|error| failed(&error))?;
            }
        }
        Ok(Some(got))
    }
}

/// How an archive is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ArchiveFormat {
    Tar,
    Gzip,
    Bzip2,
    Xz,
    Zstd,
    Zip,
}

impl ArchiveFormat {
    /// By its first bytes, whatever its name is.
    fn detect_format(path: &Path) -> Result<Self, ModuleFailure> {
        let mut head = Vec::new();
        File::open(path)
            .and_then(|file| file.take(262).read_to_end(&mut head))
            .map_err(|error| {
                ModuleFailure::io("cannot read the archive", path, &error).os_words(|cause| {
                    let what = if cause == OsError::NOT_FOUND {
                        "does not exist"
                    } else {
                        "not readable"
                    };
                    format!("Source '{}' {what}", path.display())
                })
            })?;
        if head.is_empty() {
            return Err(ModuleFailure::new(format!(
                "Invalid archive '{}', the file is 0 bytes",
                path.display()
            )));
        }
        let known: [(usize, &[u8], Self); 7] = [
            (0, b"\x1f\x8b", Self::Gzip),
            (0, b"BZh", Self::Bzip2),
            (0, b"\xfd7zXZ\0", Self::Xz),
            (0, b"\x28\xb5\x2f\xfd", Self::Zstd),
            (0, b"PK\x03\x04", Self::Zip),
            (0, b"PK\x05\x06", Self::Zip),
            (257, b"ustar", Self::Tar),
        ];
        known
            .iter()
            .find(|(at, magic, _)| head.get(*at..).is_some_and(|rest| rest.starts_with(magic)))
            .map(|(.., format)| *format)
            .ok_or_else(|| {
                ModuleFailure::new(format!(
                    "Failed to find handler for \"{}\". Make sure the required command to extract the file is installed.\nIt is not a tar (gzip, bzip2, xz, zstd) or zip archive",
                    path.display()
                ))
            })
    }

    /// What Ansible calls whoever unpacks it.
    fn handler(self) -> &'static str {
        match self {
            Self::Tar => "TarArchive",
            Self::Gzip => "TgzArchive",
            Self::Bzip2 => "TarBzipArchive",
            Self::Xz => "TarXzArchive",
            Self::Zstd => "TarZstdArchive",
            Self::Zip => "ZipArchive",
        }
    }
}

struct ArchiveReader<'a> {
    cx: &'a ModuleContext,
    task: &'a UnarchiveArgs,
    src: &'a Path,
    dest: &'a Path,
    format: ArchiveFormat,
}

impl ArchiveReader<'_> {
    fn unpack(&self) -> Result<ModuleOutcome, ModuleFailure> {
        let is_zip = self.format == ArchiveFormat::Zip;
        let names = if is_zip {
            zip::names(self)?
        } else {
            tar::names(self)?
        };
        let same = if is_zip {
            zip::is_unpacked(self)?
        } else {
            tar::is_unpacked(self)?
        };
        let mut outcome = ModuleOutcome::changed(!same)
            .with("dest", self.dest.to_string_lossy())
            .with("src", self.src.to_string_lossy())
            .with("handler", self.format.handler());
        if !same && !self.cx.check() {
            let (command, output) = if is_zip {
                zip::unpack(self)?
            } else {
                tar::unpack(self)?
            };
            outcome = outcome.with(
                "extract_results",
                serde_json::json!({
                    "cmd": command, "rc": output.rc,
                    "out": output.stdout_text(), "err": output.stderr_text(),
                }),
            );
            self.check_output(&output)?;
        }
        outcome.changed |= self.set_ownership(&names)?;
        if self.task.list_files {
            outcome = outcome.with("files", names);
        }
        outcome.data.extend(describe(self.dest));
        Ok(outcome)
    }

    fn check_output(&self, output: &ProcessOutput) -> Result<(), ModuleFailure> {
        // 1 is a warning of unzip.
        if output.ok() || (self.format == ArchiveFormat::Zip && output.rc == 1) {
            return Ok(());
        }
        output
            .clone()
            .check(&format!(
                "failed to unpack {} to {}",
                self.src.display(),
                self.dest.display()
            ))
            .map(drop)
    }

    /// Mode and owner of all that is in the archive.
    fn set_ownership(&self, names: &[String]) -> Result<bool, ModuleFailure> {
        let wanted = self.task.ownership.resolve(self.cx)?;
        let mut changed = false;
        if wanted.is_empty() {
            return Ok(false);
        }
        // Also of directories that the archive doesn't name itself.
        let mut paths = BTreeSet::new();
        for name in names {
            let path = self.dest.join(name.trim_start_matches('/'));
            let above = path.ancestors().skip(1);
            paths.extend(
                above
                    .take_while(|dir| dir.starts_with(self.dest) && *dir != self.dest)
                    .map(Path::to_path_buf),
            );
            paths.insert(path);
        }
        for path in paths {
            // In check mode it isn't there yet.
            if path.symlink_metadata().is_ok() {
                changed |= wanted.apply(self.cx, &path, &mut OwnershipDiff::default())?;
            }
        }
        Ok(changed)
    }

    fn program(&self, name: &str) -> Result<PathBuf, ModuleFailure> {
        self.cx.find_program(name).ok_or_else(|| {
            ModuleFailure::new(format!(
                "{name} is needed to unpack this archive but is missing on this host: install the package {name}"
            ))
        })
    }
}
