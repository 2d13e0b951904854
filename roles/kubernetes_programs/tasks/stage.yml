---
- name: Directory for the new programs
  file:
    path: "{{ kubernetes_kept }}/{{ kube_version }}"
    state: directory
    mode: "0755"

# The host says which of our services it has. It never names a file of the controller.
- name: Bring the new programs, and compare what has arrived
  copy:
    src: "{{ kubernetes_source }}/{{ item }}"
    dest: "{{ kubernetes_kept }}/{{ kube_version }}/{{ item }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ kubernetes_services | select('in', kubernetes_started.stdout.split()) | list }}"

- name: See that they run here, and are of the version that is wanted
  command:
    argv: ["{{ kubernetes_kept }}/{{ kube_version }}/{{ item }}", "--version"]
  loop: "{{ kubernetes_services | select('in', kubernetes_started.stdout.split()) | list }}"
  register: kubernetes_told
  changed_when: false
  failed_when: kubernetes_told.rc != 0 or kubernetes_told.stdout.split(' ')[-1] != kube_version

# They read their flags before they print their version.
- name: See that they know the flags of those that run
  shell:
    cmd: |
      while read -r service program; do
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "$pid" != 0 ] || continue
        unknown=$(tail -z -n +2 "/proc/$pid/cmdline" | xargs -0 "{{ kubernetes_kept }}/{{ kube_version }}/$service" --version 2>&1 |
          grep -m 1 -oE 'unknown flag: [a-z0-9_-]+|unrecognized feature gate: [A-Za-z0-9]+') || continue
        echo "$service {{ kube_version }} wouldn't start, $unknown; remove it and restart the service" >&2
        exit 1
      done
    stdin: "{{ kubernetes_started.stdout }}"
  changed_when: false
