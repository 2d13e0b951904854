---
- name: Configure kernel modules for containers
  copy:
    content: |
      {% for name in (['overlay', 'br_netfilter'] + node_modules) | unique %}
      {{ name }}
      {% endfor %}
    dest: /etc/modules-load.d/kubernetes.conf
    mode: "0644"

# Inside a container modprobe may fail: it uses the modules of its host. The other modules may be for another machine's hardware.
- name: Load the kernel modules
  shell: xargs modprobe -qa </etc/modules-load.d/kubernetes.conf; modprobe -a overlay br_netfilter || systemd-detect-virt -qc
  changed_when: false

- name: Configure the kernel's parameters
  copy:
    content: |
      {% for key, value in node_sysctls | dictsort %}
      {{ key }} = {{ value }}
      {% endfor %}
    dest: /etc/sysctl.d/99-kubernetes.conf
    mode: "0644"

# -e: this kernel may not know a key. Inside a container, some belong to its host.
- name: Apply the sysctl settings
  shell: sysctl -e -q -p /etc/sysctl.d/99-kubernetes.conf || systemd-detect-virt -qc
  changed_when: false

- name: Look for the users that own node files
  command:
    argv: [getent, passwd, "{{ item }}"]
  loop: "{{ node_users }}"
  register: node_users_there
  changed_when: false
  failed_when: node_users_there.rc not in [0, 2]
  check_mode: false

- name: Create the groups that own node files
  group:
    name: "{{ item }}"
    system: true
  loop: "{{ node_groups | union(node_users_there.results | selectattr('rc') | map(attribute='item') | list) }}"

# A user that exists keeps its group.
- name: Create the users that own node files
  user:
    name: "{{ item }}"
    group: "{{ item }}"
    system: true
    create_home: false
    shell: /usr/sbin/nologin
  loop: "{{ node_users_there.results | selectattr('rc') | map(attribute='item') | list }}"

- name: Create /etc/kubernetes
  file:
    path: /etc/kubernetes
    state: directory
    mode: "0755"

# Without it, a kubelet logs an error every second.
- name: Create the static pod directory
  file:
    path: /etc/kubernetes/manifests
    state: directory

- name: Create directories for symlinks
  file:
    path: "{{ item }}"
    state: directory
  loop: "{{ node_links | map(attribute='path') | map('dirname') | unique | list }}"

- name: Create the symlinks of a healthy node
  file:
    src: "{{ item.to }}"
    path: "{{ item.path }}"
    state: link
    force: true
  loop: "{{ node_links }}"
  loop_control:
    label: "{{ item.path }}"

# `file` gives its mode to each parent that it makes.
- name: Create the parents of private directories
  file:
    path: "{{ item }}"
    state: directory
  loop: "{{ node_directories | map(attribute='path') | map('dirname') | unique | list }}"

- name: Create the directories that a healthy node closes to other users
  file:
    path: "{{ item.path }}"
    state: directory
    mode: "{{ item.mode }}"
    owner: "{{ item.owner }}"
    group: "{{ item.group }}"
  loop: "{{ node_directories }}"
  loop_control:
    label: "{{ item.path }}"

- name: Add the API endpoint to /etc/hosts
  lineinfile:
    path: /etc/hosts
    line: "{{ item.value }} {{ item.key }}"
  loop: "{{ node_host_entries | dict2items }}"

- name: Make SELinux permissive, as on the other nodes
  shell: |
    set -eu
    [ -e /sys/fs/selinux/enforce ] || exit 0
    sed -i --follow-symlinks 's/^SELINUX=enforcing/SELINUX=permissive/' /etc/selinux/config
    setenforce 0
  when: node_has_permissive_selinux
