---
- name: Save the current manifests
  shell: |
    set -eu
    {{ kopsrun_copy_whole }}
    version=$(kubelet --version | sed 's/.* //')
    [ "$version" = "{{ kubernetes_save_only | default('$version') }}" ] || exit 0
    kept={{ kubernetes_kept }}/$version/manifests
    [ ! -e "$kept" ] || exit 0
    # shellcheck disable=SC2174 # only the last directory is private
    mkdir -p -m 700 "$kept.new"
    for manifest in /etc/kubernetes/manifests/*; do
      [ ! -f "$manifest" ] || copy_whole "$manifest" "$kept.new/$(basename "$manifest")"
    done
    mv -T "$kept.new" "$kept"
  changed_when: false
