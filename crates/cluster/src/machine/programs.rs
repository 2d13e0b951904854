//! Finds etcd's programs on a host. They are run as root, so only programs that root has installed
//! are used.

use super::layout::PROGRAM_DIRECTORIES;
use crate::etcd::etcd_instance::EtcdInstances;
use crate::{RemoteHost, RemoteHostError, quote};

/// The prefix of the directory `$unpacked`.
pub const UNPACKED_PROGRAMS: &str = "/var/lib/kopsrun-programs.";

/// Defines the shell function `unpack IMAGE`. It copies `$programs` out of an image of the host into `$unpacked`, and never starts it.
pub const UNPACK_IMAGE: &str = r#"take() { for p in $programs; do cp "$1/usr/local/bin/$p" "$unpacked/"; done; }
unpack() {
  for p in $programs; do rm -f "$unpacked/$p"; done
  if mkdir -p "$unpacked/image" && ctr -n k8s.io images mount "$1" "$unpacked/image"; then
    take "$unpacked/image"; ctr -n k8s.io images unmount --rm "$unpacked/image" || ctr -n k8s.io images unmount "$unpacked/image"
  elif docker image inspect "$1" && c=$(docker create "$1" none); then
    for p in $programs; do docker cp -L "$c:/usr/local/bin/$p" "$unpacked/"; done; docker rm "$c"
  elif m=$(podman image mount "$1"); then take "$m"; podman image unmount "$1"; fi
} >/dev/null 2>&1"#;

/// The script that finds a directory with etcd and a program that restores snapshots. Since 3.6,
/// `etcdctl` can't restore.
const FIND: &str = r#"found=; unpacked=; programs='etcd etcdctl etcdutl'
fits() { [ -x "$1/etcd" ] && { [ -z "$release" ] || "$1/etcd" --version | grep -q "Version: $release$"; } &&
  { [ -x "$1/etcdutl" ] || ETCDCTL_API=3 "$1/etcdctl" snapshot restore --help 2>&1 | grep -q data-dir; } && found=$1; }
for d; do ! fits "$d" || break; done
if [ -z "$found" ] && [ -n "$images" ]; then
  unpacked=$(mktemp -d "$prefix"XXXXXXXX) || exit 1
  trap '[ -n "$keep" ] || rm -rf --one-file-system "$unpacked"' EXIT
  others=$(ctr -n k8s.io images list -q 2>/dev/null | awk -v r="${images%%[ ]*}" 'BEGIN { sub(/:[^:\/]*$/, ":", r) } index($0, r) == 1')
  for i in $images $others; do unpack "$i"; ! fits "$unpacked" || break; done
fi
[ -n "$found" ] || exit 0
"#;

/// Returns the beginning of a script that sets `$found` to a directory with etcd and a program that
/// restores its snapshots, or exits without output. If the programs came out of an image,
/// `$unpacked` is that directory too, and is removed at exit unless `$keep` is set.
///
/// `release` is a grep pattern for their version, or empty. The script looks next to the member's
/// program, in root's program directories, in `image`, in the member's image, and in other tags of
/// the first of these images.
///
/// # Errors
/// The host can't be read.
pub async fn find_programs_script(
    remote: &RemoteHost,
    release: &str,
    image: Option<&str>,
) -> Result<String, RemoteHostError> {
    let member = EtcdInstances::read(remote).await?.member;
    let state = member.as_ref().map(|member| &member.state);

    let program = state.and_then(|state| state.program_on_host());
    let member_directory = program
        .as_ref()
        .and_then(|path| Some(path.rsplit_once('/')?.0));
    // A script that is called etcd would start a container, or a second member.
    let script = state.and_then(|state| state.script.as_ref()?.strip_suffix("/etcd"));
    let directories = member_directory
        .into_iter()
        .chain(PROGRAM_DIRECTORIES)
        .filter(|directory| Some(*directory) != script);
    let directories: Vec<String> = directories.map(quote).collect();

    let images = image
        .into_iter()
        .chain(state.and_then(|state| state.config.image.as_deref()));
    let images: Vec<&str> = images.filter(|image| !image.starts_with('-')).collect();

    Ok(format!(
        "prefix={UNPACKED_PROGRAMS}; release={}; images={}; set -- {}\n{UNPACK_IMAGE}\n{FIND}",
        quote(release),
        quote(&images.join(" ")),
        directories.join(" ")
    ))
}
