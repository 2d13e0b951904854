---
# This task does not wait. kopsrun watches the member list, where a member's name appears once it has started.
- name: Enable and start etcd
  systemd:
    name: "{{ etcd_unit_name }}"
    daemon_reload: true
    enabled: true
    state: started
    no_block: true
  when: not etcd_pod

- name: Move the etcd manifest into place
  command:
    argv: ["mv", "-T", "--", "{{ etcd_manifests_aside }}/etcd.yaml", "/etc/kubernetes/manifests/etcd.yaml"]
    removes: "{{ etcd_manifests_aside }}/etcd.yaml"
    creates: /etc/kubernetes/manifests/etcd.yaml
  when: etcd_pod

- name: Enable and start the kubelet
  systemd:
    name: kubelet.service
    enabled: true
    state: started
    no_block: true
  when: etcd_pod
