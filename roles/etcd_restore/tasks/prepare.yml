---
- name: Check for the etcd users
  command:
    argv: ["getent", "passwd", "{{ item }}"]
  register: etcd_user_there
  changed_when: false
  failed_when: etcd_user_there.rc not in [0, 2]
  check_mode: false
  # With kubespray, the user etcd owns the certificates even if etcd runs as root; kubeadm has no such user.
  loop: "{{ [etcd_user] if etcd_pod else ['etcd', etcd_user] }}"

- name: Create the etcd groups
  group:
    name: "{{ item.item }}"
    system: true
  loop: "{{ etcd_user_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc != 0

- name: Create the etcd users
  user:
    name: "{{ item.item }}"
    group: "{{ item.item }}"
    system: true
    shell: /usr/sbin/nologin
    home: "{{ etcd_data_dir }}"
    create_home: false
  loop: "{{ etcd_user_there.results }}"
  loop_control:
    label: "{{ item.item }}"
  when: item.rc != 0

- name: Create the data directory
  file:
    path: "{{ etcd_data_dir }}"
    state: directory
    owner: "{{ etcd_user }}"
    mode: "0700"

- name: Create the directory above the write-ahead log
  command:
    argv: ["install", "-d", "-m", "0700", "-o", "{{ etcd_user }}", "--", "{{ etcd_wal_dir | dirname }}"]
    creates: "{{ etcd_wal_dir | dirname }}"
  when: etcd_wal_dir | length > 0

- name: Create the directories for the binaries
  file:
    path: "{{ item.dest | dirname }}"
    state: directory
    mode: "{{ '0700' if etcd_pod else '0755' }}"
  loop: "{{ etcd_programs }}"
  loop_control:
    label: "{{ item.dest }}"

- name: Copy the binaries
  copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ etcd_programs }}"
  loop_control:
    label: "{{ item.dest }}"

- name: Reload systemd
  systemd:
    daemon_reload: true
  when: not etcd_pod
