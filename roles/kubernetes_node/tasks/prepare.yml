---
- name: Configure kernel modules for containers
  copy:
    content: "overlay\nbr_netfilter\n"
    dest: /etc/modules-load.d/kubernetes.conf
    mode: "0644"

# Inside a container modprobe may fail: it uses the modules of its host.
- name: Load the kernel modules
  shell: modprobe -a overlay br_netfilter || systemd-detect-virt -qc
  changed_when: false

- name: Configure IP forwarding and bridge netfilter
  copy:
    content: |
      net.ipv4.ip_forward = 1
      net.bridge.bridge-nf-call-iptables = 1
      net.bridge.bridge-nf-call-ip6tables = 1
    dest: /etc/sysctl.d/99-kubernetes.conf
    mode: "0644"

# -e: the bridge settings do not exist if br_netfilter isn't loaded.
- name: Apply the sysctl settings
  command:
    argv: [sysctl, -e, -q, -p, /etc/sysctl.d/99-kubernetes.conf]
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

- name: Install the Kubernetes packages
  package:
    name: "{{ kubernetes_packages }}"
    state: present
    update_cache: true
  when: kubernetes_packages | length > 0 and not node_has_bundle

- name: Create directories for binaries and symlinks
  file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: "{{ (node_programs | map(attribute='dest') | list + node_links | map(attribute='path') | list) | map('dirname') | unique | list }}"

- name: Copy the binaries of a healthy node
  copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ node_programs }}"
  loop_control:
    label: "{{ item.dest }}"

- name: Create the symlinks of a healthy node
  file:
    src: "{{ item.to }}"
    path: "{{ item.path }}"
    state: link
    force: true
  loop: "{{ node_links }}"
  loop_control:
    label: "{{ item.path }}"
