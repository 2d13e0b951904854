---
- name: Modules of the kernel that container networks need
  copy:
    content: "overlay\nbr_netfilter\n"
    dest: /etc/modules-load.d/kubernetes.conf
    mode: "0644"

# A container shares the modules of its host.
- name: Load them now
  shell: modprobe -a overlay br_netfilter || systemd-detect-virt -qc
  changed_when: false

- name: Forwarding, also across bridges
  copy:
    content: |
      net.ipv4.ip_forward = 1
      net.bridge.bridge-nf-call-iptables = 1
      net.bridge.bridge-nf-call-ip6tables = 1
    dest: /etc/sysctl.d/99-kubernetes.conf
    mode: "0644"

# Bridges have no such settings where the module isn't loaded.
- name: Turn them on now
  command:
    argv: [sysctl, -e, -q, -p, /etc/sysctl.d/99-kubernetes.conf]
  changed_when: false

- name: Groups that own files of the node
  group:
    name: "{{ item }}"
    system: true
  loop: "{{ node_groups }}"

- name: Users that own files of the node
  user:
    name: "{{ item }}"
    system: true
    create_home: false
    shell: /usr/sbin/nologin
  loop: "{{ node_users }}"

- name: Directory of Kubernetes' settings
  file:
    path: /etc/kubernetes
    state: directory
    mode: "0755"

# Without it, a kubelet logs an error every second.
- name: Directory of static pods
  file:
    path: /etc/kubernetes/manifests
    state: directory

- name: Packages of Kubernetes
  package:
    name: "{{ kubernetes_packages }}"
    state: present
    update_cache: true
  when: kubernetes_packages | length > 0

- name: Directories of programs and links
  file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: "{{ (node_programs | map(attribute='dest') | list + node_links | map(attribute='path') | list) | map('dirname') | unique | list }}"

- name: Programs, as on the other nodes
  copy:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    owner: root
    group: root
    mode: "0755"
  loop: "{{ node_programs }}"
  loop_control:
    label: "{{ item.dest }}"

- name: Links, as on the other nodes
  file:
    src: "{{ item.to }}"
    path: "{{ item.path }}"
    state: link
    force: true
  loop: "{{ node_links }}"
  loop_control:
    label: "{{ item.path }}"
