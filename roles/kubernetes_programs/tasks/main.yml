---
# Lines like `kubelet /usr/local/bin/kubelet`.
- name: Look for the programs that the services start
  shell: |
    for service in {{ kubernetes_services | join(' ') }}; do
      program=$(systemctl show --property ExecStart --value "$service.service" | sed -n 's/^{ path=\([^ ;]*\).*/\1/p' | head -n 1)
      [ -z "$program" ] || echo "$service $program"
    done
  register: kubernetes_started
  changed_when: false
  tags: [stage, swap, back]

- name: Bring the new programs
  import_tasks: stage.yml
  tags: stage

# The old ones are kept under their version, so the way back is this with another version.
- name: Put the programs of the version in place
  shell:
    cmd: |
      set -eu
      place() { cp -L -- "$1" "$2.new"; chmod 755 "$2.new"; sync "$2.new"; mv -fT -- "$2.new" "$2"; }
      keep() { ln -fL -- "$1" "$2" 2>/dev/null || place "$1" "$2"; }
      programs=$(cat)
      new={{ kubernetes_kept }}/{{ kube_version }}
      echo "$programs" | while read -r service program; do
        [ -x "$new/$service" ] || { echo "there is no $new/$service" >&2; exit 1; }
      done
      echo "$programs" | while read -r service program; do
        ! cmp -s "$new/$service" "$program" || continue
        old={{ kubernetes_kept }}/$("$program" --version | sed 's/.* //')
        mkdir -p "$old"
        touch "$old"    # it ran last, whenever it was brought
        [ -e "$old/$service" ] || keep "$program" "$old/$service"
        place "$new/$service" "$program"
        echo "$program"
      done
    stdin: "{{ kubernetes_started.stdout }}"
  register: kubernetes_placed
  changed_when: kubernetes_placed.stdout | length > 0
  tags: [swap, back]

- name: Start the services anew that run another program
  shell:
    cmd: |
      set -eu
      while read -r service program; do
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "/proc/$pid/exe" -ef "$program" ] || { systemctl restart "$service.service" </dev/null; echo "$service"; }
      done
    stdin: "{{ kubernetes_started.stdout }}"
  register: kubernetes_restarted
  changed_when: kubernetes_restarted.stdout | length > 0
  tags: [swap, back]

# Newer ones wait for their turn.
- name: Of the older versions, keep the one that ran last
  shell: cd {{ kubernetes_kept }} && ls -1d v* | sort -V | sed '/^{{ kube_version }}$/,$d' | xargs -r ls -1dt | tail -n +2 | xargs -r rm -r --
  changed_when: false
  tags: swap
