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

- name: Check for the etcd binary
  stat:
    path: "{{ etcd_program }}"
  register: etcd_program_there

- name: Create the directory for the etcd binary
  file:
    path: "{{ etcd_program | dirname }}"
    state: directory
    mode: "0755"
  when: etcd_binary | length > 0

- name: Copy the etcd binary of a healthy member
  copy:
    src: "{{ etcd_binary }}"
    dest: "{{ etcd_program }}"
    owner: root
    group: root
    mode: "0755"
  when: etcd_binary | length > 0

- name: Copy etcdctl and etcdutl
  copy:
    src: "{{ item }}"
    dest: "{{ etcd_program | dirname }}/"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ query('fileglob', (etcd_binary | dirname) ~ '/etcd?tl') }}"
  when: etcd_binary | length > 0

- name: Fail if the etcd binary is missing
  fail:
    msg: "{{ etcd_program }} is missing on {{ inventory_hostname }}; install it, or set etcd_binary to an etcd binary on the controller"
  when:
    - etcd_binary | length == 0
    - not etcd_program_there.stat.exists

- name: Write the etcd environment file
  template:
    src: etcd.env.j2
    dest: "{{ etcd_environment_file }}"
    owner: root
    group: root
    mode: "0640"

- name: Copy the systemd unit of a healthy member
  copy:
    content: "{{ etcd_unit }}"
    dest: "{{ etcd_unit_file }}"
    owner: root
    group: root
    mode: "0644"
  when: etcd_unit | length > 0

- name: Write the default systemd unit
  template:
    src: etcd.service.j2
    dest: "{{ etcd_unit_file }}"
    owner: root
    group: root
    mode: "0644"
  when: etcd_unit | length == 0

- name: Reload systemd
  systemd:
    daemon_reload: true
