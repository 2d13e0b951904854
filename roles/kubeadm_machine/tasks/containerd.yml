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

# Always: an interrupted run may have written the configuration. Containers keep running.
- name: Enable and restart containerd
  systemd:
    name: containerd.service
    daemon_reload: true
    state: restarted
    enabled: true
