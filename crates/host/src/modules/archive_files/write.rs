//! Writing an archive, and telling whether two of them hold the same.

use super::PackFormat;
use super::targets::PackMember;
use crate::files::{self, AtomicFile, random_hex};
use crate::{ModuleContext, ModuleFailure};
use sha1::{Digest, Sha1};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use tar::{Builder, EntryType, Header};

/// A directory for what is being made, removed with what is left in it.
pub(super) struct WorkDirectory(PathBuf);

impl WorkDirectory {
    pub(super) fn new(dir: &Path) -> Result<Self, ModuleFailure> {
        let path = dir.join(format!(".kopsrun-{}", random_hex()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|error| {
                ModuleFailure::io("cannot write to the directory", dir, &error).os_words(|cause| {
                    format!("Unable to write to compressed file: {}", cause.at_text(dir))
                })
            })?;
        Ok(Self(path))
    }
}

impl Drop for WorkDirectory {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Makes the archive; gives its path.
pub(super) fn write(
    cx: &ModuleContext,
    room: &WorkDirectory,
    format: PackFormat,
    plain: bool,
    members: &[PackMember],
) -> Result<PathBuf, ModuleFailure> {
    if format == PackFormat::Zip {
        return zip(cx, room, members);
    }
    let raw = room.0.join("new");
    let failed =
        |error: &io::Error| ModuleFailure::io("cannot write the archive in", &room.0, error);
    let mut file = create(&raw).map_err(|error| failed(&error))?;
    if plain {
        for member in members {
            let mut input = File::open(&member.path)
                .map_err(|error| ModuleFailure::io("cannot read", &member.path, &error))?;
            io::copy(&mut input, &mut file).map_err(|error| failed(&error))?;
        }
    } else {
        let mut tar = Builder::new(io::BufWriter::new(&mut file));
        for member in members {
            cx.check_cancelled()?;
            append(&mut tar, member)?;
        }
        tar.into_inner()
            .and_then(|buffer| {
                buffer
                    .into_inner()
                    .map_err(io::IntoInnerError::into_error)
                    .map(drop)
            })
            .map_err(|error| failed(&error))?;
    }
    match format {
        PackFormat::Packed(program, end) => {
            // -n: gzip shall not keep the name and time of a file that only it sees.
            let quiet: &[&str] = if program == "gzip" { &["-n"] } else { &[] };
            let output = program_of(cx, program)?
                .args(quiet)
                .arg("-f")
                .arg(&raw)
                .system()
                .run()?;
            output.check(&format!("{program} failed"))?;
            Ok(room.0.join(format!("new.{end}")))
        }
        _ => Ok(raw),
    }
}

fn create(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
}

fn program_of<'a>(
    cx: &'a ModuleContext,
    name: &str,
) -> Result<crate::HostProcess<'a>, ModuleFailure> {
    let path = cx.find_program(name).ok_or_else(|| {
        let package = if name == "xz" { "xz-utils (or xz)" } else { name };
        ModuleFailure::new(format!("{name} is needed for this format but is missing on this host: install the package {package}"))
    })?;
    Ok(cx.process(path))
}

fn append(
    tar: &mut Builder<io::BufWriter<&mut File>>,
    member: &PackMember,
) -> Result<(), ModuleFailure> {
    let failed = |error: io::Error| ModuleFailure::io("cannot archive", &member.path, &error);
    let meta = &member.meta;
    let mut header = Header::new_gnu();
    header.set_mode(meta.mode() & 0o7777);
    header.set_uid(meta.uid().into());
    header.set_gid(meta.gid().into());
    header.set_mtime(u64::try_from(meta.mtime()).unwrap_or(0));
    let user = crate::users::user_by_id(meta.uid()).map_or_else(String::new, |user| user.name);
    let group = crate::users::group_by_id(meta.gid()).map_or_else(String::new, |group| group.name);
    // A name that is too long for the format leaves the number.
    header.set_username(&user).ok();
    header.set_groupname(&group).ok();
    header.set_size(0);
    if meta.is_dir() {
        header.set_entry_type(EntryType::Directory);
        return tar
            .append_data(&mut header, &member.name, io::empty())
            .map_err(failed);
    }
    if meta.is_symlink() {
        header.set_entry_type(EntryType::Symlink);
        let target = fs::read_link(&member.path).map_err(failed)?;
        return tar
            .append_link(&mut header, &member.name, target)
            .map_err(failed);
    }
    if !meta.is_file() {
        return Ok(());
    }
    let file = File::open(&member.path).map_err(failed)?;
    let size = file.metadata().map_err(failed)?.len();
    header.set_entry_type(EntryType::Regular);
    header.set_size(size);
    // A file that grows meanwhile is taken as long as it was, one that shrinks is an error: the header is written.
    let mut exact = CountingWriter {
        input: file.take(size),
        left: size,
    };
    tar.append_data(&mut header, &member.name, &mut exact)
        .map_err(failed)
}

struct CountingWriter {
    input: io::Take<File>,
    left: u64,
}

impl Read for CountingWriter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.left -= count as u64;
        if count == 0 && self.left > 0 && !buffer.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the file shrank while it was being read",
            ));
        }
        Ok(count)
    }
}

/// By the host's zip, which reads the names and follows links.
fn zip(
    cx: &ModuleContext,
    room: &WorkDirectory,
    members: &[PackMember],
) -> Result<PathBuf, ModuleFailure> {
    let new = room.0.join("new.zip");
    let mut names = Vec::new();
    for member in members {
        let name = member.name.as_os_str().as_bytes();
        if name.contains(&b'\n') {
            return Err(ModuleFailure::new(format!(
                "{:?}: zip does not support names with line breaks",
                member.path
            )));
        }
        names.extend_from_slice(name);
        names.push(b'\n');
    }
    let Some(first) = members.first() else {
        // The end of a zip without members.
        let mut empty = b"PK\x05\x06".to_vec();
        empty.resize(22, 0);
        fs::write(&new, empty).map_err(|error| ModuleFailure::io("cannot write", &new, &error))?;
        return Ok(new);
    };
    let depth = first.name.components().count();
    let root = first.path.ancestors().nth(depth).unwrap_or(Path::new("/"));
    let output = program_of(cx, "zip")?
        .args(["-q", "-X"])
        .arg(&new)
        .arg("-@")
        .current_dir(root)
        .stdin(names)
        .system()
        .run()?;
    output.check("zip failed")?;
    Ok(new)
}

/// Whether two archives of a format hold the same. One that can't be read is another.
pub(super) fn same_content(
    cx: &ModuleContext,
    room: &WorkDirectory,
    format: PackFormat,
    plain: bool,
    new: &Path,
    old: &Path,
) -> Result<bool, ModuleFailure> {
    if format == PackFormat::Zip {
        return Ok(zip_content(new).is_some_and(|content| Some(content) == zip_content(old)));
    }
    let unpack = |archive: &Path, name: &str| -> Result<Option<PathBuf>, ModuleFailure> {
        let PackFormat::Packed(program, end) = format else {
            return Ok(Some(archive.to_path_buf()));
        };
        let copy = room.0.join(format!("{name}.{end}"));
        fs::copy(archive, &copy)
            .map_err(|error| ModuleFailure::io("cannot read", archive, &error))?;
        let output = program_of(cx, program)?
            .args(["-d", "-f"])
            .arg(&copy)
            .system()
            .run()?;
        Ok(output.ok().then(|| room.0.join(name)))
    };
    let Some(before) = unpack(old, "before")? else {
        return Ok(false);
    };
    let Some(after) = unpack(new, "after")? else {
        return Ok(false);
    };
    let failed = |error| ModuleFailure::io("cannot read", &after, &error);
    if plain {
        let sum = |path: &Path| files::sha1(path);
        return Ok(sum(&before).map_err(failed)? == sum(&after).map_err(failed)?);
    }
    Ok(tar_content(&after)
        .is_ok_and(|content| tar_content(&before).is_ok_and(|old| old == content)))
}

/// What a tar holds, in any order.
fn tar_content(path: &Path) -> io::Result<BTreeSet<(Vec<u8>, String)>> {
    let mut content = BTreeSet::new();
    for entry in tar::Archive::new(File::open(path)?).entries()? {
        let mut entry = entry?;
        let name = entry.path_bytes().into_owned();
        let name = name.strip_suffix(b"/").unwrap_or(&name).to_vec();
        let link = entry.link_name_bytes().map(|link| link.into_owned());
        let header = entry.header();
        let about = format!(
            "{:?} {:o} {} {} {} {link:?}",
            header.entry_type(),
            header.mode()? & 0o7777,
            header.uid()?,
            header.gid()?,
            header.mtime()?
        );
        let mut sum = Sha1::new();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = entry.read(&mut buffer)?;
            if count == 0 {
                break;
            }
            sum.update(&buffer[..count]);
        }
        content.insert((name, format!("{about} {}", hex::encode(sum.finalize()))));
    }
    Ok(content)
}

/// Names, checksums and modes in the directory at the end of a zip (APPNOTE.TXT 4.3.12). None for what is no zip of the
/// plain kind.
fn zip_content(path: &Path) -> Option<BTreeSet<(Vec<u8>, u32, u32)>> {
    let bytes = fs::read(path).ok()?;
    let number = |at: usize, length: usize| -> Option<usize> {
        let part = bytes.get(at..at + length)?;
        Some(
            part.iter()
                .rev()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte)),
        )
    };
    let end = (0..bytes.len().checked_sub(21)?)
        .rev()
        .find(|at| bytes[*at..].starts_with(b"PK\x05\x06"))?;
    let (count, mut at) = (number(end + 10, 2)?, number(end + 16, 4)?);
    let mut content = BTreeSet::new();
    for _ in 0..count {
        if !bytes.get(at..)?.starts_with(b"PK\x01\x02") {
            return None;
        }
        let lengths = [
            number(at + 28, 2)?,
            number(at + 30, 2)?,
            number(at + 32, 2)?,
        ];
        let name = bytes.get(at + 46..at + 46 + lengths[0])?.to_vec();
        let sum = u32::try_from(number(at + 16, 4)?).ok()?;
        let mode = u32::try_from(number(at + 38, 4)?).ok()? >> 16;
        content.insert((name, sum, mode));
        at += 46 + lengths.iter().sum::<usize>();
    }
    Some(content)
}

/// Puts a new archive in its place, with the owner and all rights of the one that it replaces.
pub(super) fn place(new: &Path, dest: &Path) -> Result<(), ModuleFailure> {
    files::resolve(dest)
        .and_then(|target| AtomicFile::adopt(new, target))
        .and_then(AtomicFile::commit)
        .map_err(|error| ModuleFailure::io("cannot write", dest, &error))
}
