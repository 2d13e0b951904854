---
- name: Create the directory for the new binaries
  file:
    path: "{{ kubernetes_kept }}/{{ kube_version }}"
    state: directory
    mode: "0755"

# The host's output only selects from kubernetes_services, so a host cannot request other files from the controller.
- name: Copy and verify the new binaries
  copy:
    src: "{{ kubernetes_source }}/{{ item }}"
    dest: "{{ kubernetes_kept }}/{{ kube_version }}/{{ item }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ kubernetes_services | select('in', kubernetes_started.stdout.split()) | list }}"

- name: Check the version of the new binaries
  command:
    argv: ["{{ kubernetes_kept }}/{{ kube_version }}/{{ item }}", "--version"]
  loop: "{{ kubernetes_services | select('in', kubernetes_started.stdout.split()) | list }}"
  register: kubernetes_told
  changed_when: false
  failed_when: kubernetes_told.rc != 0 or kubernetes_told.stdout.split(' ')[-1] != kube_version

# The binaries parse flags before they print their version, but feature gates only later.
- name: Check the current flags
  shell:
    cmd: |
      while read -r service _; do
        new={{ kubernetes_kept }}/{{ kube_version }}/$service
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "$pid" != 0 ] || continue
        unknown=$(tail -z -n +2 "/proc/$pid/cmdline" | xargs -0 "$new" --version 2>&1 | grep -m 1 -oE 'unknown flag: [a-z0-9_-]+')
        [ -z "$unknown" ] || { echo "$service {{ kube_version }} wouldn't start, $unknown; remove it and restart the service" >&2; exit 1; }
      done
    stdin: "{{ kubernetes_started.stdout }}"
  changed_when: false

- name: Check the current feature gates
  import_role:
    name: feature_gates
  vars:
    feature_gates_services: "{{ kubernetes_started.stdout }}"
    feature_gates_find_binary: "new={{ kubernetes_kept }}/{{ kube_version }}/$service"
