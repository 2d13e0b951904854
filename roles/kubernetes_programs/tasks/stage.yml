---
- name: Directory for the new programs
  file:
    path: "{{ kubernetes_kept }}/{{ kube_version }}"
    state: directory
    mode: "0755"

# The host says which of our services it has. It never names a file of the controller.
- name: Bring the new programs, and compare what has arrived
  copy:
    src: "{{ kubernetes_programs }}/{{ item }}"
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
