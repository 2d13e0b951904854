//! Extended attributes of a file go to the one that takes its place: access lists, labels, and what people have noted there.

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, lgetxattr, llistxattr};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

const ACCESS_LIST: &str = "system.posix_acl_access";
/// What a program may do whoever runs it. The kernel takes it away whenever somebody writes to the file.
const CAPABILITIES: &str = "security.capability";
/// The kernel's own, of the old content.
const OF_CONTENT: [&str; 2] = ["security.ima", "security.evm"];
/// The kernel has no longer ones.
const LONGEST: usize = 64 << 10;

/// Copies them, as far as this user may. Returns whether `to` has the same access list, which may be none. The list gives nobody more
/// than `mode` does, also for a moment.
pub(super) fn copy(from: &Path, to: &File, mode: u32) -> bool {
    let mut listed = true;
    let mut names = names(from);
    // Last, because it may take away the right to write, which the others need.
    names.sort_by_key(|name| name == ACCESS_LIST);
    if !names.iter().any(|name| name == ACCESS_LIST) {
        // Its directory may have given it one.
        fremovexattr(to, ACCESS_LIST).ok();
    }
    for name in names {
        let kept = [CAPABILITIES, OF_CONTENT[0], OF_CONTENT[1]];
        if kept.contains(&name.as_str()) {
            continue;
        }
        let copied = copy_one(from, to, &name, |value| {
            if name == ACCESS_LIST {
                limit(value, mode);
            }
        });
        listed &= copied || name != ACCESS_LIST;
    }
    listed
}

/// With SELinux, a new file gets the label that the policy has for its path. It was made under another name, and has its directory's.
/// As in Ansible, it keeps that one where the policy has none or can't be asked.
pub(super) fn give_default_label(path: &Path, to: &File) {
    if !Path::new("/sys/fs/selinux/enforce").exists() {
        return;
    }
    let mut lookup = Command::new("/usr/sbin/matchpathcon");
    lookup
        .args(["-n", "-m", "file", "--"])
        .arg(path)
        .stdin(Stdio::null());
    if let Ok(answer) = lookup.output()
        && answer.stdout.contains(&b':')
    {
        fsetxattr(
            to,
            "security.selinux",
            answer.stdout.trim_ascii(),
            XattrFlags::empty(),
        )
        .ok();
    }
}

/// Once all is written.
pub(super) fn copy_capabilities(from: &Path, to: &File) {
    copy_one(from, to, CAPABILITIES, |_| {});
}

/// Links aren't followed: what takes the place of a link has nothing of the file behind it.
fn copy_one(from: &Path, to: &File, name: &str, change: impl Fn(&mut [u8])) -> bool {
    let value = read(|buffer| lgetxattr(from, name, buffer));
    value.is_some_and(|mut value| {
        change(&mut value);
        fsetxattr(to, name, &value, XattrFlags::empty()).is_ok()
    })
}

/// What `chmod` does to a list: its owner, its limit and all others get the three digits of the mode. Behind a version of four bytes each
/// entry has a tag, rights and an id (<https://man7.org/linux/man-pages/man5/acl.5.html>).
fn limit(list: &mut [u8], mode: u32) {
    const OWNER: u8 = 0x01;
    const LIMIT: u8 = 0x10;
    const OTHERS: u8 = 0x20;
    for entry in list.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
        let shift = match entry[0] {
            OWNER => 6,
            LIMIT => 3,
            OTHERS => 0,
            _ => continue,
        };
        entry[2] = (mode >> shift & 0o7) as u8;
    }
}

fn names(path: &Path) -> Vec<String> {
    let list = read(|buffer| llistxattr(path, buffer)).unwrap_or_default();
    let names = list
        .split(|&byte| byte == 0)
        .filter(|name| !name.is_empty());
    names
        .filter_map(|name| String::from_utf8(name.to_vec()).ok())
        .collect()
}

/// Most are short.
fn read(get: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Option<Vec<u8>> {
    let mut short = [0; 256];
    match get(&mut short) {
        Ok(size) => Some(short[..size].to_vec()),
        Err(Errno::RANGE) => {
            let mut long = vec![0; LONGEST];
            let size = get(&mut long).ok()?;
            long.truncate(size);
            Some(long)
        }
        Err(_) => None,
    }
}
