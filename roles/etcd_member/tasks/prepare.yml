---
- name: Check for the etcd user
  command:
    argv: ["getent", "passwd", "etcd"]
  register: etcd_user_there
  changed_when: false
  failed_when: etcd_user_there.rc not in [0, 2]
  check_mode: false

- name: Create the etcd group
  group:
    name: etcd
    system: true
  when: etcd_user_there.rc != 0

- name: Create the etcd user
  user:
    name: etcd
    group: etcd
    system: true
    shell: /usr/sbin/nologin
    home: "{{ etcd_data_dir }}"
    create_home: false
  when: etcd_user_there.rc != 0

- name: Create the certificate directory
  file:
    path: /etc/ssl/etcd
    state: directory
    mode: "0755"

# A broken source matters only if the packages can't be had.
- name: Refresh the package lists
  command:
    argv: [apt-get, -q, update]
    removes: /etc/debian_version
  failed_when: false
  when: etcd_packages | length > 0

- name: Install Docker
  package:
    name: "{{ etcd_packages }}"
  when: etcd_packages | length > 0

- name: Start Docker
  systemd:
    name: docker.service
    enabled: true
    state: started
  when: etcd_container | length > 0

- name: List the binaries
  set_fact:
    etcd_copies: "{{ etcd_programs + ([{'src': etcd_binary, 'dest': etcd_program}] if etcd_binary and etcd_program else []) }}"

- name: Create the directories for the binaries and the settings
  command:
    argv: ["install", "-d", "-m", "0755", "--", "{{ item }}"]
    creates: "{{ item }}"
  loop: "{{ (etcd_copies + etcd_files) | map(attribute='dest') | map('dirname') | unique }}"

- name: Copy the binaries of a healthy member
  copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ etcd_copies }}"
  loop_control:
    label: "{{ item.dest }}"

- name: Copy the etcdctl and etcdutl beside etcd_binary
  copy:
    src: "{{ item }}"
    dest: "{{ etcd_program | dirname }}/"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ query('fileglob', (etcd_binary | dirname) ~ '/etcd?tl') }}"
  when: etcd_binary | length > 0 and etcd_program | length > 0

# By number, so that no content becomes a part of the result.
- name: Write the unit and the settings
  copy:
    content: "{{ etcd_files[item].content }}"
    dest: "{{ etcd_files[item].dest }}"
    owner: "{{ etcd_files[item].owner }}"
    group: "{{ etcd_files[item].group }}"
    mode: "{{ etcd_files[item].mode }}"
  loop: "{{ range(etcd_files | length) | list }}"
  loop_control:
    label: "{{ etcd_files[item].dest }}"

- name: Reload systemd
  systemd:
    daemon_reload: true
