//! `copy`: content of the controller, or of the host itself, as a file; and `template`, whose content the controller has
//! rendered.

mod place;
mod received;
#[cfg(test)]
mod tests;
mod tree;

use crate::modules::ownership::{self, OwnershipArgs, OwnershipDiff, ResolvedOwnership, describe};
use crate::modules::replace_file::{
    self, ContentStream, MAX_DIFF, RewriteOptions, content_diff, measure,
};
use crate::spec::join;
use crate::{
    ArgKind, ArgRule, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec,
    ReturnSpec, files,
};
use md5::Md5;
use serde::Deserialize;
use serde_json::Value;
use sha1::{Digest, Sha1};
use std::fs::{self, File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// What the controller calls the content.
const BLOB: &str = "content";

#[derive(Clone, Deserialize)]
pub struct CopyArgs {
    dest: String,
    src: Option<String>,
    content: Option<String>,
    force: bool,
    directory_mode: Option<String>,
    #[serde(default)]
    follow: bool,
    #[serde(default)]
    local_follow: bool,
    #[serde(default)]
    remote_src: bool,
    checksum: Option<String>,
    /// Name of the controller's file, for a `dest` that is a directory.
    _original_basename: Option<String>,
    /// What a replaced file gets in the place of its own, unless the task names something.
    #[serde(skip)]
    replacing: files::FileAttributes,
    #[serde(flatten)]
    ownership: OwnershipArgs,
    #[serde(flatten)]
    rewrite: RewriteOptions,
}

pub use received::ReceivedTree;

const SHARED: [ArgSpec; 11] = join(ownership::ARGS, replace_file::ARGS);

const DEST: ArgSpec = ArgSpec::new(
    "dest",
    ArgKind::Path,
    "Destination on the host. It is a directory if src is one, or if it ends with a slash.",
)
.required();

const FORCE: ArgSpec = ArgSpec::new(
    "force",
    ArgKind::Bool,
    "Replace an existing file whose content differs.",
)
.default("yes");

const FOLLOW: ArgSpec = ArgSpec::new(
    "follow",
    ArgKind::Bool,
    "If dest is a symbolic link, write to its target. Otherwise a file replaces the link.",
)
.default("no");

const DIRECTORY_MODE: ArgSpec = ArgSpec::new(
    "directory_mode",
    ArgKind::Mode,
    "Mode of newly created directories.",
);

const BASENAME: ArgSpec = ArgSpec::new(
    "_original_basename",
    ArgKind::Str,
    "Set by the controller: name of the file when dest is a directory.",
);

const COPY_ARGS: [ArgSpec; 22] = join(
    [
        DEST,
        ArgSpec::new(
            "src",
            ArgKind::Path,
            "File or directory on the controller, or on the host with remote_src.",
        ),
        ArgSpec::new("content", ArgKind::Str, "Text to write, instead of src."),
        ArgSpec::new("remote_src", ArgKind::Bool, "src is on the host.").default("no"),
        FORCE.aliases(&["thirsty"]),
        FOLLOW,
        ArgSpec::new(
            "local_follow",
            ArgKind::Bool,
            "Copy the targets of symbolic links in the source tree, not the links. With remote_src, only if this is set.",
        )
        .default("yes"),
        DIRECTORY_MODE,
        ArgSpec::new(
            "checksum",
            ArgKind::Str,
            "SHA-1 that the content must have.",
        ),
        ArgSpec::new(
            "decrypt",
            ArgKind::Bool,
            "Decrypt a vault-encrypted src on the controller.",
        )
        .default("yes"),
        BASENAME,
    ],
    with_preserve(SHARED),
);

const TEMPLATE_ARGS: [ArgSpec; 27] = join(
    [
        DEST,
        ArgSpec::new(
            "src",
            ArgKind::Path,
            "Path of the template on the controller.",
        )
        .required(),
        FORCE,
        FOLLOW,
        DIRECTORY_MODE,
        BASENAME,
        ArgSpec::new("newline_sequence", ArgKind::Str, "Line ending of the file.")
            .choices(&["\\n", "\\r", "\\r\\n", "\n", "\r", "\r\n"])
            .default("\\n"),
        ArgSpec::new(
            "trim_blocks",
            ArgKind::Bool,
            "Remove the first line break after a block.",
        )
        .default("yes"),
        ArgSpec::new(
            "lstrip_blocks",
            ArgKind::Bool,
            "Remove spaces and tabs before a block.",
        )
        .default("no"),
        ArgSpec::new(
            "block_start_string",
            ArgKind::Str,
            "String that starts a block.",
        )
        .default("{%"),
        ArgSpec::new(
            "block_end_string",
            ArgKind::Str,
            "String that ends a block.",
        )
        .default("%}"),
        ArgSpec::new(
            "variable_start_string",
            ArgKind::Str,
            "String that starts an expression.",
        )
        .default("{{"),
        ArgSpec::new(
            "variable_end_string",
            ArgKind::Str,
            "String that ends an expression.",
        )
        .default("}}"),
        ArgSpec::new(
            "comment_start_string",
            ArgKind::Str,
            "String that starts a comment.",
        ),
        ArgSpec::new(
            "comment_end_string",
            ArgKind::Str,
            "String that ends a comment.",
        ),
        ArgSpec::new("output_encoding", ArgKind::Str, "Encoding of the file.").default("utf-8"),
    ],
    with_preserve(SHARED),
);

/// The shared arguments with a `mode` that can also be `preserve`.
const fn with_preserve(mut args: [ArgSpec; 11]) -> [ArgSpec; 11] {
    args[0] = args[0].choices(&["preserve"]);
    args
}

impl Module for CopyArgs {
    const SPEC: ModuleSpec =
        ModuleSpec::new("copy", "Copies files and content to the host.", &COPY_ARGS)
            .rules(&[ArgRule::Exclusive(&["src", "content"])])
            .with_return_values(&[
                ReturnSpec::new("dest, src", "Destination and source paths."),
                ReturnSpec::new("checksum, md5sum", "SHA-1 and MD5 of the content."),
                ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
                ReturnSpec::new(
                    "owner, group, uid, gid, mode, size, state",
                    "Ownership, mode, size and type of the file.",
                ),
            ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        if self.remote_src {
            return tree::run(&self, cx);
        }
        let mut source = match &self.content {
            _ if cx.blob_ref(BLOB).is_some() => CopySource::blob(cx, BLOB),
            Some(content) => CopySource::Bytes(content.clone().into_bytes()),
            None => {
                return Err(ModuleFailure::new(
                    "copy needs src or content (or remote_src: true with a src on the host)",
                ));
            }
        };
        let wanted = self.requested_ownership(cx, None)?;
        let dest = place::file(&self, cx, &wanted)?;
        self.file(cx, &mut source, &dest, &wanted)
    }
}

/// The host's half of `template`: the same as `copy`, of what the controller rendered.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct TemplateArgs(CopyArgs);

impl Module for TemplateArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "template",
        "Renders a template from the controller to a file on the host.",
        &TEMPLATE_ARGS,
    )
    .with_return_values(&[
        ReturnSpec::new("dest, src", "Paths of the file and the template."),
        ReturnSpec::new("checksum, md5sum", "SHA-1 and MD5 of the content."),
        ReturnSpec::new("backup_file", "Path of the backup file, with backup: true."),
        ReturnSpec::new(
            "owner, group, uid, gid, mode, size, state",
            "Ownership, mode, size and type of the file.",
        ),
    ]);

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let copy = CopyArgs {
            src: None,
            ..self.0
        };
        copy.run(cx)
    }
}

/// Where content comes from.
enum CopySource {
    /// The controller, once it is asked for.
    Blob {
        name: String,
        sha1: String,
        size: u64,
    },
    Bytes(Vec<u8>),
    /// A file of the host.
    File {
        path: PathBuf,
        sha1: String,
        size: u64,
    },
}

impl CopySource {
    fn blob(cx: &ModuleContext, name: &str) -> Self {
        cx.blob_ref(name).map_or_else(
            || Self::Bytes(Vec::new()),
            |blob| Self::Blob {
                name: name.to_owned(),
                sha1: blob.sha1.clone(),
                size: blob.size,
            },
        )
    }

    fn file(path: &Path) -> Result<Self, ModuleFailure> {
        let failed = |error| ModuleFailure::io("cannot read the source", path, &error);
        let meta = fs::metadata(path).map_err(failed)?;
        Ok(Self::File {
            path: path.to_path_buf(),
            sha1: files::sha1(path).map_err(failed)?,
            size: meta.size(),
        })
    }

    fn sha1(&self) -> String {
        match self {
            Self::Blob { sha1, .. } | Self::File { sha1, .. } => sha1.clone(),
            Self::Bytes(bytes) => hex::encode(Sha1::digest(bytes)),
        }
    }

    fn size(&self) -> u64 {
        match self {
            Self::Blob { size, .. } | Self::File { size, .. } => *size,
            Self::Bytes(bytes) => bytes.len() as u64,
        }
    }

    /// The content in memory, for a diff; what came from the controller isn't asked for twice.
    fn bytes(&mut self, cx: &ModuleContext) -> Result<&[u8], ModuleFailure> {
        let bytes = match self {
            Self::Bytes(_) => None,
            Self::Blob { name, .. } => Some(cx.blob_bytes(name)?),
            Self::File { path, .. } => Some(
                fs::read(&*path)
                    .map_err(|error| ModuleFailure::io("cannot read the source", &*path, &error))?,
            ),
        };
        if let Some(bytes) = bytes {
            *self = Self::Bytes(bytes);
        }
        match self {
            Self::Bytes(bytes) => Ok(bytes),
            _ => Ok(&[]),
        }
    }

    fn open(&self, cx: &ModuleContext) -> Result<Box<dyn Read + '_>, ModuleFailure> {
        Ok(match self {
            Self::Bytes(bytes) => Box::new(&bytes[..]),
            Self::Blob { name, .. } => Box::new(cx.blob(name)?),
            Self::File { path, .. } => Box::new(
                File::open(path)
                    .map_err(|error| ModuleFailure::io("cannot read the source", path, &error))?,
            ),
        })
    }
}

/// What is read through it is hashed.
struct HashingReader<'a> {
    input: Box<dyn Read + 'a>,
    md5: Md5,
}

impl Read for HashingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.md5.update(&buffer[..count]);
        Ok(count)
    }
}

impl CopyArgs {
    /// Mode, owner and group; `preserve` is the mode of the source, where there is one on this host.
    fn requested_ownership(
        &self,
        cx: &ModuleContext,
        source: Option<&Metadata>,
    ) -> Result<ResolvedOwnership, ModuleFailure> {
        if self.ownership.mode.as_deref() != Some("preserve") {
            return self.ownership.resolve(cx);
        }
        let mode = source.map(|source| format!("{:04o}", source.mode() & 0o7777));
        if mode.is_none() && !self.remote_src {
            return Err(ModuleFailure::new(
                "mode: preserve needs a src whose mode can be preserved",
            ));
        }
        self.ownership.with_mode(mode).resolve(cx)
    }

    /// Brings one file to its content, mode and owner. `dest` is the file, not a directory.
    fn file(
        &self,
        cx: &ModuleContext,
        source: &mut CopySource,
        dest: &Path,
        wanted: &ResolvedOwnership,
    ) -> Result<ModuleOutcome, ModuleFailure> {
        let sha1 = source.sha1();
        if let Some(expected) = self.checksum.as_ref().filter(|expected| **expected != sha1) {
            return Err(ModuleFailure::new(
                "copied file does not match the expected checksum; nothing was changed",
            )
            .words("Copied file does not match the expected checksum. Transfer failed.")
            .with("checksum", sha1)
            .with("expected_checksum", expected.as_str()));
        }
        let (real, old) = self.target(dest)?;
        let is_link = old.as_ref().is_some_and(Metadata::is_symlink);
        let finish = |outcome: ModuleOutcome| {
            let mut outcome = outcome.with("checksum", sha1.as_str());
            outcome.data.extend(describe(&real));
            outcome
        };
        let named = |changed| ModuleOutcome::changed(changed).with("dest", real.to_string_lossy());
        if old.is_some() && !self.force {
            let outcome = named(false).msg("file already exists");
            return Ok(finish(outcome));
        }
        let same = !is_link && is_same(&real, old.as_ref(), source.size(), &sha1)?;
        let mut diffs = Vec::new();
        let mut outcome = named(!same);
        let mut md5 = match source {
            CopySource::File { path, .. } => {
                let failed = |error| ModuleFailure::io("cannot read the source", &*path, &error);
                Some(files::md5(path).map_err(failed)?)
            }
            _ => None,
        };
        if !same {
            if cx.diff() {
                diffs.push(diff(cx, source, &real, old.as_ref())?);
            }
            if cx.check() {
                self.rewrite
                    .check_writable(&real)
                    .map_err(|failure| place::copy_failure(failure, &real))?;
            } else {
                let old = old.as_ref().filter(|old| old.is_file());
                let replacing = old.map(|_| self.replacing).unwrap_or_default();
                let attributes = wanted.attributes(old).or(replacing);
                let size = source.size();
                let mut input = HashingReader {
                    input: source.open(cx)?,
                    md5: Md5::default(),
                };
                let mut content = ContentStream {
                    input: &mut input,
                    size,
                };
                let put = self.rewrite.put(cx, &real, attributes, &mut content);
                if let Some(backup) = put.map_err(|failure| place::copy_failure(failure, &real))? {
                    outcome = outcome.with("backup_file", backup.to_string_lossy());
                }
                md5 = Some(hex::encode(input.md5.finalize()));
            }
        }
        if let Some(md5) = md5 {
            outcome = outcome.with("md5sum", md5);
        }
        if same {
            outcome = outcome.with("path", real.to_string_lossy());
        }
        let mut changes = OwnershipDiff::for_path(&real);
        if same || !cx.check() {
            outcome.changed |= wanted.apply(cx, &real, &mut changes)?;
        }
        if !changes.is_empty() {
            diffs.push(changes.into_value());
        }
        if !diffs.is_empty() {
            outcome = outcome.with("diff", diffs);
        }
        Ok(finish(outcome))
    }

    /// The path that is really written, and what is there.
    fn target(&self, dest: &Path) -> Result<(PathBuf, Option<Metadata>), ModuleFailure> {
        let real = if self.follow {
            files::resolve(dest)
                .map_err(|error| ModuleFailure::io("cannot follow the link", dest, &error))?
        } else {
            dest.to_path_buf()
        };
        match fs::symlink_metadata(&real) {
            Ok(meta) => Ok((real, Some(meta))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok((real, None)),
            Err(error) => Err(ModuleFailure::io("cannot stat", &real, &error)),
        }
    }
}

/// Whether the file has this content already.
fn is_same(
    path: &Path,
    old: Option<&Metadata>,
    size: u64,
    sha1: &str,
) -> Result<bool, ModuleFailure> {
    match old {
        Some(old) if old.is_file() && old.size() == size => files::sha1(path)
            .map(|now| now == sha1)
            .map_err(|error| ModuleFailure::io("cannot read", path, &error)),
        _ => Ok(false),
    }
}

fn diff(
    cx: &ModuleContext,
    source: &mut CopySource,
    dest: &Path,
    old: Option<&Metadata>,
) -> Result<Value, ModuleFailure> {
    let before = match old {
        Some(old) if old.is_file() && old.size() > MAX_DIFF => measure(old.size()).into_bytes(),
        Some(old) if old.is_file() => replace_file::read(dest)?.unwrap_or_default(),
        // What is read there now is what a link leads to.
        Some(old) if old.is_symlink() && dest.is_file() => {
            replace_file::read(dest)?.unwrap_or_default()
        }
        _ => Vec::new(),
    };
    if source.size() > MAX_DIFF {
        let after = measure(source.size());
        return Ok(content_diff(dest, &before, after.as_bytes()));
    }
    let mut diff = content_diff(dest, &before, source.bytes(cx)?);
    // A file that wasn't there has no name.
    if let (None, Some(diff)) = (old, diff.as_object_mut()) {
        diff.shift_remove("before_header");
    }
    Ok(diff)
}
