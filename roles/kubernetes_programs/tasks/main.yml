---
# Prints lines like `kubelet /usr/local/bin/kubelet`.
- name: Find the binary of each service
  shell: |
    for service in {{ kubernetes_services | join(' ') }}; do
      program=$(systemctl show --property ExecStart --value "$service.service" | sed -n 's/^{ path=\([^ ;]*\).*/\1/p' | head -n 1)
      [ -n "$program" ] || continue
      # A wrapper must neither be run nor be replaced.
      if ! basename "$program" | grep -qF "$service" || head -c 2 "$program" | grep -q '^#!'; then
        echo "$service is started through $program: let the unit start the binary itself" >&2
        exit 1
      fi
      echo "$service $program"
    done
  register: kubernetes_started
  changed_when: false
  tags: [stage, swap, stage-back, back]

- name: Stage the new binaries
  import_tasks: stage.yml
  tags: stage

# An upgrade that failed half-way has kept only the binaries that it replaced.
- name: Check that the host has the target version
  shell:
    cmd: |
      while read -r service program; do
        new={{ kubernetes_kept }}/{{ kube_version }}/$service
        [ -x "$new" ] || [ "$("$program" --version </dev/null | sed 's/.* //')" = {{ kube_version }} ] || { echo "$new is missing" >&2; exit 1; }
      done
    stdin: "{{ kubernetes_started.stdout }}"
  changed_when: false
  tags: [swap, stage-back, back]

# The old binaries are kept by version, so a rollback is the same task with another version.
- name: Install the binaries of the target version
  shell:
    cmd: |
      set -eu
      {{ kopsrun_copy_whole }}
      place() { copy_whole "$1" "$2" 755; }
      keep() { ln -fL -- "$1" "$2" 2>/dev/null || place "$1" "$2"; }
      new={{ kubernetes_kept }}/{{ kube_version }}
      while read -r service program; do
        [ -x "$new/$service" ] || continue
        ! cmp -s "$new/$service" "$program" || continue
        old={{ kubernetes_kept }}/$("$program" --version | sed 's/.* //')
        mkdir -p "$old"
        touch "$old"    # mark it as the version that ran last
        [ -e "$old/$service" ] || keep "$program" "$old/$service"
        place "$new/$service" "$program"
        echo "$program"
      done
    stdin: "{{ kubernetes_started.stdout }}"
  register: kubernetes_placed
  changed_when: kubernetes_placed.stdout | length > 0
  tags: [swap, back]

- name: Restart services that run a replaced binary
  shell:
    cmd: |
      set -eu
      while read -r service program; do
        pid=$(systemctl show --property MainPID --value "$service.service")
        # shellcheck disable=SC3013 # dash and bash have -ef
        [ "/proc/$pid/exe" -ef "$program" ] || { systemctl restart "$service.service" </dev/null; echo "$service"; }
      done
    stdin: "{{ kubernetes_started.stdout }}"
  register: kubernetes_restarted
  changed_when: kubernetes_restarted.stdout | length > 0
  tags: [swap, back]

# Newer versions stay: they are staged for a later upgrade.
- name: Delete old versions except the last one used
  shell: |
    # shellcheck disable=SC2012 # the names are versions
    cd {{ kubernetes_kept }} && ls -1d v* | sort -V | sed '/^{{ kube_version }}$/,$d' | xargs -r ls -1dt | tail -n +2 | xargs -r rm -r --
  changed_when: false
  tags: swap
