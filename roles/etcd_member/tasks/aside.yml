---
# A mount point can't be moved, and a link must stay and lead to its disk. Of those, the content is moved instead.
- name: Move the old member's data aside
  shell: |
    set -e
    if [ ! -L "$from" ] && ! mountpoint -q "$from"; then exec mv -T -- "$from" "$from.$suffix"; fi
    aside="$from/member.before-$(basename "$from").$suffix"
    # shellcheck disable=SC2174 # only the last directory is private
    mkdir -p -m 700 "$aside"
    find "$from/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'member.before-*' ! -name 'restoring-*' \
      -exec mv -t "$aside" -- {} +
  args:
    removes: "{{ etcd_data_dir }}"
  environment:
    from: "{{ etcd_data_dir }}"
    suffix: "{{ etcd_aside_suffix }}"

- name: Move the old member's write-ahead log aside
  command:
    argv: ["mv", "-T", "--", "{{ etcd_wal_dir }}", "{{ etcd_wal_dir }}.{{ etcd_aside_suffix }}"]
    removes: "{{ etcd_wal_dir }}"
  when: etcd_wal_dir | length > 0
