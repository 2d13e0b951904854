//! How steps save a host's file before they change it, and put it back.

/// Defines the shell function `copy_whole FROM TO [MODE]`. The copy keeps owner and times, and gets its name only when it is whole and
/// on the disk: on a full disk `cp` leaves an empty file, which an undo would take for the original.
///
/// The unfinished copy has a leading dot, so that no kubelet reads it as a manifest. Step files have this text as `kopsrun_copy_whole`.
pub(crate) const COPY_WHOLE: &str = r#"copy_whole() {
  unfinished=${2%/*}/.${2##*/}.new
  cp -pL -- "$1" "$unfinished" && { [ -z "${3-}" ] || chmod "$3" "$unfinished"; } && sync "$unfinished" && mv -fT -- "$unfinished" "$2" && return
  rm -f -- "$unfinished"
  return 1
}"#;
