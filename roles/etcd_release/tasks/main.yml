---
- name: Pull the image of etcd
  shell:
    cmd: |
      {{ kopsrun_with_runtime_proxy }}
      if command -v crictl; then
        crictl inspecti "$image" || crictl pull "$image"
      else
        ctr -n k8s.io images ls -q | grep -xF "$image" || with_runtime_proxy ctr -n k8s.io images pull "$image"
      fi >/dev/null
  environment:
    image: "{{ etcd_release_image }}"
  tags: pull

- name: Take etcd's tools out of its image
  shell:
    cmd: |
      set -e
      mkdir -p "$dir"
      docker image inspect "$image" >/dev/null 2>&1 || docker pull -q "$image"
      container=$(docker create "$image" etcd)
      for tool in etcdctl etcdutl; do docker cp -L "$container:/usr/local/bin/$tool" "$dir/" || true; done
      docker rm "$container"
  environment:
    image: "{{ etcd_release_image }}"
    dir: "{{ etcd_release_directory }}"
  tags: unpack

# What an interrupted run has kept is older than what is there now.
- name: Keep etcd's settings and binaries
  shell:
    cmd: |
      {{ kopsrun_copy_whole }}
      set -e
      umask 077
      [ ! -d "$dir" ] || exit 0
      rm -rf "$dir.new"
      mkdir -p "$dir.new"
      copy_whole "$settings" "$dir.new/settings"
      if [ -n "$program" ]; then
        copy_whole "$program" "$dir.new/etcd"
        for tool in "${program%/*}"/etcd?tl; do [ ! -e "$tool" ] || copy_whole "$tool" "$dir.new/${tool##*/}"; done
      fi
      mv -T "$dir.new" "$dir"
  environment:
    dir: "{{ etcd_release_directory }}"
    settings: "{{ etcd_release_settings }}"
    program: "{{ etcd_release_program }}"
  tags: save

- name: Put the kept settings back
  shell:
    cmd: |
      {{ kopsrun_copy_whole }}
      copy_whole "$dir/settings" "$settings"
  environment:
    dir: "{{ etcd_release_directory }}"
    settings: "{{ etcd_release_settings }}"
  tags: back

- name: Put etcd's binaries in place
  shell:
    cmd: |
      {{ kopsrun_copy_whole }}
      set -e
      for tool in etcdctl etcdutl; do [ ! -e $tool ] || copy_whole $tool "$tools/$tool" 755; done
      copy_whole etcd "$program" 755
    chdir: "{{ etcd_release_directory }}"
  environment:
    program: "{{ etcd_release_program }}"
    tools: "{{ etcd_release_tools }}"
  tags: install

# This task does not wait. kopsrun watches the member. systemd refuses a unit that has failed too often, until it is reset.
- name: Restart etcd
  shell:
    cmd: |
      systemctl daemon-reload || exit
      systemctl reset-failed "$unit"
      systemctl restart --no-block "$unit"
  environment:
    unit: "{{ etcd_release_unit }}"
  tags: install
