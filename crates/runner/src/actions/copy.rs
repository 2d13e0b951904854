//! `copy`: content, a file or a tree of the controller, or of the host itself.

use crate::keywords::as_text;
use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use crate::transport::{BlobContent, BlobsByName};
use host::files::LinkTrail;
use kopsrun_language::source_location::Diagnostic;
use kopsrun_language::template::eval::json::{self, JsonStyle};
use kopsrun_language::value::Value;
use kopsrun_language::vault::is_encrypted;
use serde_json::{Map, Value as Json};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that tell a vault.
const MARK: u64 = 16;

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let mut args = call.json_args();
    if call.flag("remote_src", false) {
        // The documented default is that of the controller's trees: those of the host keep their links.
        let follow = args.entry("local_follow").or_insert(Json::Null);
        if follow.is_null() {
            *follow = false.into();
        }
        return call.module("copy", args, BlobsByName::new()).await;
    }
    if let Some(content) = call
        .args
        .get("content")
        .filter(|content| !matches!(content, Value::None))
    {
        if call.text("src").is_some() {
            return Err(call
                .fault("copy: src and content are mutually exclusive")
                .words("src and content are mutually exclusive")
                .into());
        }
        let text = match content {
            Value::Dict(_) | Value::List(_) => python_json(call, content)?,
            other => as_text(other),
        };
        args.shift_remove("content");
        if is_preserve(&args) {
            // As in Ansible, where the content comes from a private file.
            args.insert("mode".to_owned(), "0600".into());
        }
        let blobs = BlobsByName::from([(
            "content".to_owned(),
            BlobContent::Bytes(Arc::from(text.into_bytes())),
        )]);
        return send(call, args, blobs).await;
    }
    let src = call.text("src").ok_or_else(|| {
        call.fault("copy: either src or content is required")
            .words("src (or content) is required")
    })?;
    let path = call.find("files", src.trim_end_matches('/'), "src")?;
    args.shift_remove("src");
    if path.is_dir() {
        return tree(call, &path, src.ends_with('/'), args).await;
    }
    file(
        call,
        &path,
        args,
        &path.file_name().unwrap_or_default().to_string_lossy(),
    )
    .await
}

/// A structure as Ansible writes it: JSON as Python's `json.dumps` does.
fn python_json(call: &ModuleCall<'_>, content: &Value) -> Result<String, TaskProblem> {
    let style = JsonStyle {
        indent: None,
        sort_keys: false,
        ensure_ascii: true,
        separators: None,
    };
    let written = json::dump(content, &style);
    Ok(written.map_err(|error| call.fault(format!("copy: content can't be written: {error}")))?)
}

/// A path of the controller, as results tell it.
pub(super) fn display_path(path: &Path) -> Json {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    path.display().to_string().into()
}

fn is_preserve(args: &Map<String, Json>) -> bool {
    args.get("mode").and_then(Json::as_str) == Some("preserve")
}

/// `mode: preserve` becomes the mode of the file here.
pub(super) fn keep_mode(
    call: &ModuleCall<'_>,
    path: &Path,
    args: &mut Map<String, Json>,
) -> Result<(), Diagnostic> {
    if is_preserve(args) {
        let mode = mode_of(call, path)?;
        args.insert("mode".to_owned(), format!("{mode:04o}").into());
    }
    Ok(())
}

fn mode_of(call: &ModuleCall<'_>, path: &Path) -> Result<u32, Diagnostic> {
    let meta = std::fs::metadata(path)
        .map_err(|error| call.fault(format!("{} can't be read: {error}", path.display())))?;
    Ok(meta.permissions().mode() & 0o7777)
}

/// One file.
async fn file(
    call: &ModuleCall<'_>,
    path: &Path,
    mut args: Map<String, Json>,
    name: &str,
) -> Result<TaskResult, TaskProblem> {
    keep_mode(call, path, &mut args)?;
    args.insert("_original_basename".to_owned(), name.into());
    args.insert("src".to_owned(), display_path(path));
    let blobs = BlobsByName::from([("content".to_owned(), content(call, path)?)]);
    let mut done = send(call, args, blobs).await?;
    // The new side of a difference is the file here.
    let diff = done.result.get_mut("diff");
    let content = diff.and_then(|diff| match diff {
        Json::Array(diffs) => diffs
            .iter_mut()
            .find(|diff| diff.get("after_header").is_some()),
        diff => Some(diff),
    });
    if let Some(header) = content.and_then(|diff| diff.get_mut("after_header")) {
        *header = display_path(path);
    }
    Ok(done)
}

/// Whether ansible-vault has encrypted a file.
pub(super) fn is_vault(call: &ModuleCall<'_>, path: &Path) -> Result<bool, Diagnostic> {
    let mut start = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MARK).read_to_end(&mut start))
        .map_err(|error| call.fault(format!("{} can't be read: {error}", path.display())))?;
    Ok(is_encrypted(&start))
}

/// What a file holds: of a vault (unless `decrypt: false`) what was encrypted, all others are streamed.
pub(super) fn content(call: &ModuleCall<'_>, path: &Path) -> Result<BlobContent, Diagnostic> {
    let unreadable = |error| call.fault(format!("{} can't be read: {error}", path.display()));
    if !is_vault(call, path)? || !call.flag("decrypt", true) {
        return Ok(BlobContent::File(path.to_owned()));
    }
    let plain = call.attempt.batch.run.request.vault.read(path);
    Ok(BlobContent::Bytes(plain.map_err(unreadable)??.into()))
}

/// Sends content as the host's `copy` takes it. `src`, where it is from here, is told again when the host is changed.
pub(super) async fn send(
    call: &ModuleCall<'_>,
    mut args: Map<String, Json>,
    blobs: BlobsByName,
) -> Result<TaskResult, TaskProblem> {
    let src = args.shift_remove("src");
    let mut done = call.module("copy", args, blobs).await?;
    if let Some(src) = src.filter(|_| done.is_changed() && !call.check) {
        done.result.insert("src".to_owned(), src);
    }
    Ok(done)
}

/// Arguments that mean one file, or that the controller has heeded.
const OF_ONE_FILE: &[&str] = &[
    "src",
    "content",
    "remote_src",
    "local_follow",
    "checksum",
    "decrypt",
    "_original_basename",
];

/// A directory: with a slash at its end its content, otherwise the directory itself.
async fn tree(
    call: &ModuleCall<'_>,
    root: &Path,
    content_only: bool,
    args: Map<String, Json>,
) -> Result<TaskResult, TaskProblem> {
    let mut args = match host::spec("copy").map(|spec| host::normalise(spec, &args)) {
        Some(Ok(args)) => args,
        Some(Err(error)) => return Ok(call.argument_failure(error)),
        None => args,
    };
    args.retain(|name, _| !OF_ONE_FILE.contains(&name.as_str()));
    let dest = call.text("dest").unwrap_or_default();
    let mut base = PathBuf::from(&dest);
    if !content_only {
        base.push(root.file_name().unwrap_or_default());
    }
    let mut tree = SourceTree {
        root,
        follow: call.flag("local_follow", true),
        dirs: Vec::new(),
        files: Vec::new(),
        links: Vec::new(),
    };
    tree.walk(Path::new(""), &LinkTrail::default())
        .map_err(|error| call.fault(format!("{} can't be read: {error}", root.display())))?;
    let (mut blobs, mut modes) = (BlobsByName::new(), Vec::new());
    for file in tree.files {
        let path = root.join(&file);
        if is_preserve(&args) {
            modes.push(mode_of(call, &path)?);
        }
        blobs.insert(text(&file), content(call, &path)?);
    }
    if is_preserve(&args) {
        args.shift_remove("mode");
        args.insert("modes".to_owned(), modes.into());
    }
    let files: Vec<&String> = blobs.keys().collect();
    args.insert("dirs".to_owned(), tree.dirs.into());
    args.insert("links".to_owned(), serde_json::json!(tree.links));
    args.insert("files".to_owned(), serde_json::json!(files));
    args.insert("dest".to_owned(), text(&base).into());
    let done = call.module("_copy_tree", args, blobs).await?;
    if done.is_failed() {
        return Ok(done);
    }
    let slash = if dest.ends_with('/') { "" } else { "/" };
    let src = format!("{}{}", root.display(), if content_only { "/" } else { "" });
    Ok(TaskResult::changed(done.is_changed())
        .with("dest", dest + slash)
        .with("src", src))
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// What is in a directory of the controller, in order of name, relative to it.
struct SourceTree<'a> {
    root: &'a Path,
    follow: bool,
    dirs: Vec<String>,
    files: Vec<PathBuf>,
    /// Those that stay links, with their targets.
    links: Vec<(String, String)>,
}

impl SourceTree<'_> {
    fn walk(&mut self, below: &Path, trail: &LinkTrail) -> std::io::Result<()> {
        self.dirs.push(text(below));
        let mut entries =
            std::fs::read_dir(self.root.join(below))?.collect::<Result<Vec<_>, _>>()?;
        entries.sort_by_cached_key(std::fs::DirEntry::file_name);
        for entry in entries {
            let (path, relative) = (entry.path(), below.join(entry.file_name()));
            let mut behind = None;
            if entry.file_type()?.is_symlink() {
                behind = self.follow.then(|| trail.follow(&path)).flatten();
                if behind.is_none() {
                    let target = std::fs::read_link(&path)?;
                    self.links.push((text(&relative), text(&target)));
                    continue;
                }
            }
            if std::fs::metadata(&path)?.is_dir() {
                self.walk(&relative, behind.as_ref().unwrap_or(trail))?;
            } else {
                self.files.push(relative);
            }
        }
        Ok(())
    }
}
