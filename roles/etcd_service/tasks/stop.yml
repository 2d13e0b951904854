---
# Whatever runs etcd there, also what is left of an earlier set-up.
- name: Look for the service
  command:
    argv: ["systemctl", "cat", "etcd.service"]
  register: etcd_unit_there
  changed_when: false
  failed_when: false
  check_mode: false

- name: Stop etcd and keep it from starting
  systemd:
    name: etcd.service
    state: stopped
    enabled: false
  when: etcd_unit_there.rc == 0

- name: Look for the manifest of etcd
  stat:
    path: /etc/kubernetes/manifests/etcd.yaml
  register: etcd_manifest_there

- name: Directory for manifests that the kubelet isn't to see
  file:
    path: "{{ etcd_manifests_aside }}"
    state: directory
    owner: root
    mode: "0700"
  when: etcd_manifest_there.stat.exists

# The kubelet stops a static pod when its manifest is gone.
- name: Take the manifest of etcd from the kubelet
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/etcd.yaml", "{{ etcd_manifests_aside }}/etcd.yaml"]
  when: etcd_manifest_there.stat.exists

# But a kubelet that has seen no API server since it started ends no pod, and then starts no successor of it ("skipping delete because
# sources aren't ready yet", kubernetes pkg/kubelet/kubelet.go). After a power loss without a quorum, that is every kubelet.
- name: End the pod, and let the kubelet forget it
  shell: |
    systemctl try-restart kubelet
    pkill --ns 1 --nslist net -x etcd
    exit 0
  args:
    removes: "{{ etcd_manifests_aside }}/etcd.yaml"
