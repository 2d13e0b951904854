---
- name: Save the current manifests
  shell: |
    set -eu
    version=$(kubelet --version | sed 's/.* //')
    [ "$version" = "{{ kubernetes_save_only | default('$version') }}" ] || exit 0
    kept={{ kubernetes_kept }}/$version/manifests
    [ ! -e "$kept" ] || exit 0
    mkdir -p -m 700 "$kept.new"
    [ ! -d /etc/kubernetes/manifests ] || cp -a /etc/kubernetes/manifests/. "$kept.new"
    mv -T "$kept.new" "$kept"
  changed_when: false
