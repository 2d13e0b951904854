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

# They read their flags before they print their version, feature gates only later: one whose name isn't in the program is unknown to it.
# In a file of settings, only feature gates begin with a capital letter.
- name: See that they know the flags and feature gates of those that run
  shell:
    cmd: |
      refuse() { echo "$service {{ kube_version }} wouldn't start, $1; remove it and restart the service" >&2; exit 1; }
      while read -r service program; do
        new={{ kubernetes_kept }}/{{ kube_version }}/$service
        pid=$(systemctl show --property MainPID --value "$service.service")
        [ "$pid" != 0 ] || continue
        unknown=$(tail -z -n +2 "/proc/$pid/cmdline" | xargs -0 "$new" --version 2>&1 | grep -m 1 -oE 'unknown flag: [a-z0-9_-]+')
        [ -z "$unknown" ] || refuse "$unknown"
        value() { tr '\0' ' ' <"/proc/$pid/cmdline" | grep -oE -e "--$1[= ][^ ]+" | sed "s/^--$1.//"; }
        for gate in $({ value feature-gates | tr , '\n' | tr = :; value config | xargs -r cat 2>/dev/null; } |
          sed -nE 's/^ *"?([A-Z][A-Za-z0-9]+)"?: *(true|false).*/\1/p'); do
          grep -qaF "$gate" "$new" || refuse "unknown feature gate: $gate"
        done
      done
    stdin: "{{ kubernetes_started.stdout }}"
  changed_when: false
