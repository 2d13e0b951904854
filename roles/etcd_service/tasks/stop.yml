---
# Stops both the service and the static pod, including leftovers of an earlier installation.
- name: Check for the etcd service
  command:
    argv: ["systemctl", "cat", "--", "{{ etcd_unit_name }}"]
  register: etcd_unit_there
  changed_when: false
  failed_when: false
  check_mode: false

- name: Stop and disable etcd
  systemd:
    name: "{{ etcd_unit_name }}"
    state: stopped
    enabled: false
  when: etcd_unit_there.rc == 0

# A container outlives a Docker client that was killed. kopsrun checks afterwards that its process is gone.
- name: Stop the etcd container
  command:
    argv: ["docker", "stop", "--", "{{ etcd_container }}"]
  register: etcd_container_stop
  changed_when: etcd_container_stop.rc == 0
  failed_when: false
  when: etcd_container | length > 0

- name: Check for the etcd manifest
  stat:
    path: /etc/kubernetes/manifests/etcd.yaml
  register: etcd_manifest_there

- name: Create the directory for disabled manifests
  file:
    path: "{{ etcd_manifests_aside }}"
    state: directory
    owner: root
    mode: "0700"
  when: etcd_manifest_there.stat.exists and not etcd_for_events

# The kubelet stops a static pod when its manifest is gone.
- name: Move the etcd manifest aside
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/etcd.yaml", "{{ etcd_manifests_aside }}/etcd.yaml"]
  when: etcd_manifest_there.stat.exists and not etcd_for_events

# But a kubelet that has not reached an API server since it started neither stops a pod nor starts its replacement ("skipping delete because
# sources aren't ready yet", kubernetes pkg/kubelet/kubelet.go). After a power loss without quorum, this affects every kubelet.
# kopsrun then stops the pod's process itself.
- name: Restart the kubelet
  shell: systemctl try-restart kubelet || true
  args:
    removes: "{{ etcd_manifests_aside }}/etcd.yaml"
  when: not etcd_for_events
