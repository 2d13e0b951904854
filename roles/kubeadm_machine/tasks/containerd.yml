---
# containerd's own default is older, and in a registry that the machine may not reach.
- name: Ask kubeadm for the sandbox image
  command:
    argv: [kubeadm, config, images, list, "--kubernetes-version={{ kube_version }}", "--image-repository={{ kube_image_repo }}"]
  register: kubeadm_machine_images
  changed_when: false

- name: Create containerd's directories
  file:
    path: "/etc/containerd/certs.d/{{ item }}"
    state: directory
    mode: "0755"
  loop: "{{ [''] + containerd_registries_mirrors | map(attribute='prefix') | list }}"

- name: Configure the registry mirrors
  template:
    src: hosts.toml.j2
    dest: "/etc/containerd/certs.d/{{ item.prefix }}/hosts.toml"
    mode: "0644"
  loop: "{{ containerd_registries_mirrors }}"
  loop_control:
    label: "{{ item.prefix }}"

- name: Write containerd's configuration
  template:
    src: config.toml.j2
    dest: /etc/containerd/config.toml
    mode: "0644"
    backup: true

# Not in the unit itself, whose environment every user can read: the URL may have a password.
- name: Give containerd its proxy
  when: containerd_proxy | length > 0
  block:
    - name: Write containerd's proxy
      copy:
        content: |
          {% for name, value in containerd_proxy | dictsort if name is upper %}
          {{ name }}={{ value }}
          {% endfor %}
        dest: /etc/containerd/proxy.env
        mode: "0600"
      no_log: true

    - name: Create the directory for containerd's drop-ins
      file:
        path: /etc/systemd/system/containerd.service.d
        state: directory
        mode: "0755"

    - name: Make containerd read its proxy
      copy:
        content: "[Service]\nEnvironmentFile=-/etc/containerd/proxy.env\n"
        dest: /etc/systemd/system/containerd.service.d/kopsrun-proxy.conf
        mode: "0644"

- name: Remove a proxy that the inventory no longer has
  file:
    path: /etc/containerd/proxy.env
    state: absent
  when: containerd_proxy | length == 0

# Always: an interrupted run may have written the configuration. Containers keep running.
- name: Enable and restart containerd
  systemd:
    name: containerd.service
    daemon_reload: true
    state: restarted
    enabled: true
