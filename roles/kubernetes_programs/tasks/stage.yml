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

# The binaries parse flags before they print their version, but feature gates only later. A gate not found in the binary is unknown.
# In a configuration file, only feature gates begin with a capital letter.
- name: Check current flags and feature gates
  shell:
    cmd: |
      refuse() { echo "$service {{ kube_version }} wouldn't start, $1; remove it and restart the service" >&2; exit 1; }
      while read -r service _; do
        new={{ kubernetes_kept }}/{{ kube_version }}/$service
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "$pid" != 0 ] || continue
        unknown=$(tail -z -n +2 "/proc/$pid/cmdline" | xargs -0 "$new" --version 2>&1 | grep -m 1 -oE 'unknown flag: [a-z0-9_-]+')
        [ -z "$unknown" ] || refuse "$unknown"
        value() { tr '\0' ' ' <"/proc/$pid/cmdline" | grep -oE -e "--$1[= ][^ ]+" | sed "s/^--$1.//"; }
        for gate in $({ value feature-gates | tr , '\n' | tr '=' :; value config | xargs -r cat 2>/dev/null; } |
          sed -nE 's/^ *"?([A-Z][A-Za-z0-9]+)"?: *(true|false).*/\1/p'); do
          grep -qaF "$gate" "$new" || refuse "unknown feature gate: $gate"
        done
      done
    stdin: "{{ kubernetes_started.stdout }}"
  changed_when: false
