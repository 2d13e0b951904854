//! Writing files so that a reader sees the old content or the new, whole, whatever happens in between.

mod batch;
mod extended;
mod links;
mod mode;
mod scratch;

pub use crate::platform::umask;
pub(crate) use batch::FileBatch;
pub use links::LinkTrail;
pub use mode::{FileMode, ModeClause};
pub(crate) use scratch::{ScratchDirectory, write_new};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use sha1::{Digest, Sha1};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// Who owns a file that is written, and its mode; what is `None` stays as it is (for a new file: as the umask says).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FileAttributes {
    pub mode: Option<u32>,
    pub owner: Option<u32>,
    pub group: Option<u32>,
}

impl FileAttributes {
    /// This mode if there is no file yet; one that is there keeps its own.
    pub(crate) fn for_new_file(path: &Path, mode: u32) -> Self {
        Self {
            mode: (!path.exists()).then_some(mode),
            ..Self::default()
        }
    }

    /// What is left open here is taken from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            mode: self.mode.or(other.mode),
            owner: self.owner.or(other.owner),
            group: self.group.or(other.group),
        }
    }
}

/// A file being written beside the one that it replaces.
///
/// Mode and owner are set before the first byte. Dropped without [`Self::commit`], nothing has happened.
#[derive(Debug)]
pub struct AtomicFile {
    file: File,
    temporary: PathBuf,
    target: PathBuf,
    /// The file whose attributes it gets: the target, or what it is a copy of.
    like: PathBuf,
    mode: u32,
    committed: bool,
}

impl AtomicFile {
    /// Opens a temporary file beside `target`. A symbolic link is followed, so that the link stays one.
    pub fn create(target: &Path, attributes: FileAttributes) -> io::Result<Self> {
        Self::create_beside(resolve(target)?, attributes)
    }

    /// The same, but a symbolic link itself is replaced by the file.
    pub fn replace(target: &Path, attributes: FileAttributes) -> io::Result<Self> {
        Self::create_beside(target.to_path_buf(), attributes)
    }

    /// The same for a copy of another file, with the access list and the extended attributes of that.
    pub(crate) fn copy_of(
        of: &Path,
        target: &Path,
        attributes: FileAttributes,
    ) -> io::Result<Self> {
        Self::with_attributes_of(
            of.to_path_buf(),
            temporary_beside(target)?,
            target.to_path_buf(),
            attributes,
        )
    }

    /// Takes a file that is written already, on the file system of `target` and closed to others.
    pub(crate) fn adopt(written: &Path, target: PathBuf) -> io::Result<Self> {
        let file = (File::open(written)?, written.to_path_buf());
        Self::with_attributes_of(target.clone(), file, target, FileAttributes::default())
    }

    fn create_beside(target: PathBuf, attributes: FileAttributes) -> io::Result<Self> {
        Self::with_attributes_of(
            target.clone(),
            temporary_beside(&target)?,
            target,
            attributes,
        )
    }

    fn with_attributes_of(
        like: PathBuf,
        (file, temporary): (File, PathBuf),
        target: PathBuf,
        attributes: FileAttributes,
    ) -> io::Result<Self> {
        let old = fs::symlink_metadata(&like)
            .ok()
            .filter(fs::Metadata::is_file);
        let mut this = Self {
            file,
            temporary,
            target,
            like,
            mode: 0,
            committed: false,
        };
        this.set_attributes(attributes, old.as_ref())?;
        Ok(this)
    }

    fn set_attributes(
        &mut self,
        attributes: FileAttributes,
        old: Option<&fs::Metadata>,
    ) -> io::Result<()> {
        let mut mode = attributes
            .mode
            .or(old.map(|old| old.mode() & 0o7777))
            .unwrap_or(0o666 & !umask());
        let now = self.file.metadata()?;
        let owner = attributes
            .owner
            .or(old.map(MetadataExt::uid))
            .filter(|uid| *uid != now.uid());
        let group = attributes
            .group
            .or(old.map(MetadataExt::gid))
            .filter(|gid| *gid != now.gid());
        if owner.is_some() || group.is_some() {
            let result = std::os::unix::fs::fchown(&self.file, owner, group);
            // Only what was asked for must succeed: a user who may write the file need not be its owner.
            if attributes.owner.is_some() || attributes.group.is_some() {
                result?;
            } else if result.is_err() {
                // His own group gets nothing of what the old one had, and nobody runs it as another user.
                let kept =
                    group.is_none() || std::os::unix::fs::fchown(&self.file, None, group).is_ok();
                if attributes.mode.is_none() {
                    mode &= if kept { 0o1777 } else { 0o1707 };
                }
            }
        }
        // The access list first: without it the group would get what is the upper limit of the whole list.
        let listed = match old {
            Some(_) => extended::copy(&self.like, &self.file, mode),
            None => {
                extended::give_default_label(&self.target, &self.file);
                true
            }
        };
        self.mode = if listed || attributes.mode.is_some() {
            mode
        } else {
            mode & !0o070
        };
        self.file
            .set_permissions(fs::Permissions::from_mode(self.mode))
    }

    /// The temporary file, for programs that check it before it counts (`validate: visudo -cf %s`).
    pub fn temporary(&self) -> &Path {
        &self.temporary
    }

    /// Makes the content durable and puts it in the place of the old one.
    pub fn commit(mut self) -> io::Result<()> {
        self.complete();
        self.file.sync_all()?;
        self.rename()
    }

    /// All is written: what writing takes away comes back.
    fn complete(&self) {
        if self.mode & 0o6000 != 0 {
            // Only root keeps setuid and setgid when he writes.
            self.file
                .set_permissions(fs::Permissions::from_mode(self.mode))
                .ok();
        }
        extended::copy_capabilities(&self.like, &self.file);
    }

    /// The same; where the file can't be replaced (it is a mount point, as /etc/hosts in containers), its content is
    /// overwritten. A crash in between leaves a part of it.
    pub fn commit_or_overwrite(mut self) -> io::Result<()> {
        self.complete();
        self.file.sync_all()?;
        match self.rename() {
            Err(error) if !self.committed && error.kind() == io::ErrorKind::ResourceBusy => {
                self.file.seek(io::SeekFrom::Start(0))?;
                let mut target = OpenOptions::new()
                    .write(true)
                    .truncate(true)
                    .open(&self.target)?;
                io::copy(&mut self.file, &mut target)?;
                target.sync_all()
            }
            other => other,
        }
    }

    fn rename(&mut self) -> io::Result<()> {
        fs::rename(&self.temporary, &self.target)?;
        self.committed = true;
        sync_parent(&self.target)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.committed {
            // Nothing more can be done about a temporary file that can't be removed.
            fs::remove_file(&self.temporary).ok();
        }
    }
}

/// Writes a whole file as [`AtomicFile`] does.
pub fn write(target: &Path, content: &[u8], attributes: FileAttributes) -> io::Result<()> {
    let mut file = AtomicFile::create(target, attributes)?;
    file.write_all(content)?;
    file.commit()
}

/// The same with this mode, whatever the umask says and the old file had.
pub fn put(target: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mode = Some(mode);
    let attributes = FileAttributes {
        mode,
        ..FileAttributes::default()
    };
    write(target, content, attributes)
}

/// Makes a symbolic link, in the place of whatever file or link is there.
pub fn symlink(content: &Path, link: &Path) -> io::Result<()> {
    let name = file_name(link)?;
    for _ in 0..100 {
        let temporary = parent(link).join(temporary_name(name));
        match std::os::unix::fs::symlink(content, &temporary) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            other => other?,
        }
        if let Err(error) = fs::rename(&temporary, link) {
            fs::remove_file(&temporary).ok();
            return Err(error);
        }
        return sync_parent(link);
    }
    Err(no_free_name())
}

/// Makes a hard link to `existing`, in the place of whatever file or link is there.
pub fn hard_link(existing: &Path, link: &Path) -> io::Result<()> {
    let name = file_name(link)?;
    for _ in 0..100 {
        let temporary = parent(link).join(temporary_name(name));
        match fs::hard_link(existing, &temporary) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
            other => other?,
        }
        let renamed = fs::rename(&temporary, link);
        // Where both were the same file already, rename does nothing and the temporary name stays.
        fs::remove_file(&temporary).ok();
        renamed?;
        return sync_parent(link);
    }
    Err(no_free_name())
}

/// Makes a rename or a removal in the directory of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match File::open(parent(path)).and_then(|dir| dir.sync_all()) {
        // Some file systems can't sync a directory.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        other => other,
    }
}

/// Hexadecimal SHA-1 of a file, as Ansible's `checksum`.
pub fn sha1(path: &Path) -> io::Result<String> {
    sha1_of(&mut File::open(path)?)
}

/// Hexadecimal SHA-1 of all that can be read.
pub fn sha1_of(input: &mut impl Read) -> io::Result<String> {
    let mut hasher = Sha1::new();
    let mut buffer = [0; 16 * 1024];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return Ok(hex::encode(hasher.finalize())),
            Ok(count) => hasher.update(&buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Hexadecimal MD5 of a file, as Ansible's `md5sum`.
pub fn md5(path: &Path) -> io::Result<String> {
    digest::<md5::Md5>(path)
}

pub(crate) fn digest<D: Digest>(path: &Path) -> io::Result<String> {
    let mut hasher = D::new();
    let mut file = File::open(path)?;
    let mut buffer = [0; 16 * 1024];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex::encode(hasher.finalize())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// The directory that holds a path.
pub fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Where a chain of links ends, even when nothing is there yet; what is no link is itself.
pub fn resolve(link: &Path) -> io::Result<PathBuf> {
    let mut path = link.to_path_buf();
    for _ in 0..40 {
        match fs::read_link(&path) {
            Ok(next) => path = parent(&path).join(next),
            Err(_) => return Ok(path),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("{} is a symbolic link loop", link.display()),
    ))
}

/// Removes what a writer of `target` left that was killed. Whoever still writes holds a lock on its file.
pub(crate) fn remove_stale_temporaries(target: &Path) {
    if let Some(name) = target.file_name() {
        let begin = temporary_begin(name);
        sweep_in(parent(target), |name, _| name.starts_with(begin.as_bytes()));
    }
}

/// The same for all that was written in a directory, an hour ago or longer: a [`FileBatch`] may hold no locks.
pub(crate) fn sweep_all(dir: &Path) {
    let mark = TEMPORARY.as_bytes();
    sweep_in(dir, |name, entry| {
        let ours = name.starts_with(b".") && name.windows(mark.len()).any(|part| part == mark);
        let written = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
        ours && written().is_some_and(|since| since > Duration::from_secs(3600))
    });
}

fn sweep_in(dir: &Path, is_ours: impl Fn(&[u8], &fs::DirEntry) -> bool) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if !is_ours(entry.file_name().as_bytes(), &entry) {
            continue;
        }
        let path = entry.path();
        let is_file = entry.file_type().is_ok_and(|kind| kind.is_file());
        // Locked until it is gone: its writer may be about to lock it.
        let leftover = File::open(&path).ok().filter(|file| is_file && lock(file));
        if leftover.is_some() {
            fs::remove_file(&path).ok();
        }
    }
}

/// Whether nobody else has locked it; locks end with the process that has the file open.
fn lock(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive).is_ok()
}

/// A new file, 0600, with a name that nobody could have prepared.
fn temporary_beside(target: &Path) -> io::Result<(File, PathBuf)> {
    let name = file_name(target)?;
    for _ in 0..100 {
        let path = parent(target).join(temporary_name(name));
        match OpenOptions::new()
            .write(true)
            .read(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
        {
            Ok(file) => {
                // Between both somebody may have taken it for a leftover: then it is gone, or locked and about to go.
                let locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
                if locked != Err(Errno::WOULDBLOCK) && file.metadata()?.nlink() > 0 {
                    return Ok((file, path));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    Err(no_free_name())
}

fn no_free_name() -> io::Error {
    io::Error::new(
        io::ErrorKind::AlreadyExists,
        "cannot find an unused name for a temporary file",
    )
}

fn file_name(path: &Path) -> io::Result<&OsStr> {
    path.file_name().ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{} has no file name", path.display()),
        )
    })
}

fn temporary_name(name: &OsStr) -> OsString {
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    let count = COUNTER.fetch_add(1, Ordering::Relaxed);
    let mut temporary = temporary_begin(name);
    temporary.push(format!("{}-{count}-{}", std::process::id(), random_hex()));
    temporary
}

/// In the names of all temporary files.
const TEMPORARY: &str = ".kopsrun-";

/// What names of temporary files for `name` begin with.
fn temporary_begin(name: &OsStr) -> OsString {
    let mut begin = OsString::from(".");
    // Names are limited to 255 bytes; keep enough of this one to recognise it.
    let bytes = name.as_bytes();
    begin.push(OsStr::from_bytes(&bytes[..bytes.len().min(150)]));
    begin.push(TEMPORARY);
    begin
}

/// Eight random bytes in hexadecimal.
pub(crate) fn random_hex() -> String {
    let mut bytes = [0; 8];
    let read = File::open("/dev/urandom").and_then(|mut source| source.read_exact(&mut bytes));
    if read.is_err() {
        // A chroot without /dev: O_EXCL still refuses what somebody prepared.
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |since| since.as_nanos() as u64);
        bytes = now.to_ne_bytes();
    }
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).expect("it exists").mode() & 0o7777
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_and_a_link_stays_a_link() {
        let dir = tempfile::tempdir().expect("a directory");
        let (file, link) = (dir.path().join("file"), dir.path().join("link"));
        write(
            &file,
            b"one",
            FileAttributes {
                mode: Some(0o640),
                ..FileAttributes::default()
            },
        )
        .expect("written");
        std::os::unix::fs::symlink("file", &link).expect("a link");
        write(&link, b"two", FileAttributes::default()).expect("written");
        assert_eq!(fs::read(&file).expect("there"), b"two");
        assert_eq!(mode_of(&file), 0o640);
        assert!(
            fs::symlink_metadata(&link)
                .expect("there")
                .file_type()
                .is_symlink()
        );
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 2);
    }

    /// An access list as the kernel has it: version, then tag, rights and id of each entry. nobody may read and write, the group read.
    fn access_list() -> Vec<u8> {
        const ANY: u32 = u32::MAX;
        let entries: [(u16, u16, u32); 5] = [
            (1, 6, ANY),
            (2, 6, 65534),
            (4, 4, ANY),
            (16, 6, ANY),
            (32, 0, ANY),
        ];
        let entries = entries.into_iter().flat_map(|(tag, rights, id)| {
            let words = [tag.to_le_bytes(), rights.to_le_bytes()].concat();
            [words, id.to_le_bytes().to_vec()].concat()
        });
        2_u32.to_le_bytes().into_iter().chain(entries).collect()
    }

    #[test]
    fn a_replaced_file_keeps_its_access_list_and_attributes() {
        use rustix::fs::{XattrFlags, getxattr, setxattr};
        const LIST: &str = "system.posix_acl_access";
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("file");
        write(&file, b"one", FileAttributes::default()).expect("written");
        let list = access_list();
        setxattr(&file, LIST, &list, XattrFlags::empty()).expect("the list is set");
        setxattr(&file, "user.note", b"ours", XattrFlags::empty()).expect("an attribute");
        assert_eq!(mode_of(&file), 0o660, "the limit of the list");
        write(&file, b"two", FileAttributes::default()).expect("written");
        let get = |name: &str| {
            let mut value = [0; 100];
            let size = getxattr(&file, name, &mut value[..]).unwrap_or(0);
            value[..size].to_vec()
        };
        assert_eq!(get(LIST), list);
        assert_eq!(get("user.note"), b"ours");
        assert_eq!(mode_of(&file), 0o660);
        // With a mode the limit changes, as chmod does it, and the group's own right stays.
        put(&file, b"three", 0o600).expect("written");
        assert_eq!(mode_of(&file), 0o600);
        assert_eq!(get(LIST)[4 + 2 * 8..][..4], [4, 0, 4, 0]);
    }

    /// What a directory gives to new files isn't for one that was there without it.
    #[test]
    fn a_replaced_file_gets_no_access_list() {
        use rustix::fs::{XattrFlags, getxattr, setxattr};
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("file");
        put(&file, b"one", 0o640).expect("written");
        let default = "system.posix_acl_default";
        setxattr(dir.path(), default, &access_list(), XattrFlags::empty()).expect("a default");
        write(&file, b"two", FileAttributes::default()).expect("written");
        assert!(getxattr(&file, "system.posix_acl_access", &mut [0; 100][..]).is_err());
        assert_eq!(mode_of(&file), 0o640);
    }

    #[test]
    fn the_mode_is_set_before_the_content_and_a_drop_leaves_nothing() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("secret");
        let half = AtomicFile::create(
            &file,
            FileAttributes {
                mode: Some(0o400),
                ..FileAttributes::default()
            },
        )
        .expect("opened");
        assert_eq!(mode_of(half.temporary()), 0o400);
        drop(half);
        assert_eq!(fs::read_dir(dir.path()).expect("there").count(), 0);
    }

    #[test]
    fn leftovers_go_unless_somebody_writes() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("file");
        fs::write(dir.path().join(".file.kopsrun-1-0-dead"), "half").expect("written");
        fs::write(dir.path().join(".other.kopsrun-1-0-dead"), "half").expect("written");
        let writing = AtomicFile::replace(&file, FileAttributes::default()).expect("opened");
        remove_stale_temporaries(&file);
        let mut names: Vec<PathBuf> = fs::read_dir(dir.path())
            .expect("there")
            .map(|entry| entry.expect("an entry").path())
            .collect();
        names.sort();
        let other = dir.path().join(".other.kopsrun-1-0-dead");
        assert_eq!(names, [writing.temporary().to_owned(), other]);
    }

    #[test]
    fn checksums_are_ansibles() {
        assert_eq!(
            sha1_of(&mut &b"hello\n"[..]).expect("readable"),
            "f572d396fae9206628714fb2ce00f72e94f2258f"
        );
    }
}
