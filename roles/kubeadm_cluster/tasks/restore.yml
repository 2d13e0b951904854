---
# The data appears whole or not at all, and `mv -T` replaces none that is there. Since etcd 3.6, etcdctl can't restore.
- name: Make etcd's data of the snapshot
  shell:
    cmd: |
      found=
      {{ cluster_find_etcd }}
      set -e
      umask 077
      cd "$staging"
      # The data directory may have been there before, as a mounted disk.
      chmod 700 ..
      tool=$found/etcdutl
      [ -x "$tool" ] || tool=$found/etcdctl
      set -- {{ cluster_restore_arguments | map('quote') | join(' ') }}
      ! "$tool" snapshot restore --help 2>&1 | grep -q bump-revision || set -- "$@" --bump-revision="$bump" --mark-compacted
      "$tool" snapshot restore snapshot.db --data-dir data "$@" >log 2>&1 || { tail -n 3 log >&2; exit 1; }
      sync -f .
      mv -T data/member ../member
      sync -f .
      cd ..
      rm -rf "$staging"
  environment:
    ETCDCTL_API: "3"
    staging: "{{ cluster_restore_directory }}"
    bump: "{{ cluster_revision_bump }}"
