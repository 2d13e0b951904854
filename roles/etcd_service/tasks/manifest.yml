---
- name: Create the static pod directory
  file:
    path: /etc/kubernetes/manifests
    state: directory

- name: Create the directory for disabled manifests
  file:
    path: "{{ etcd_manifests_aside }}"
    state: directory
    owner: root
    mode: "0700"

# A single rename activates it later, when everything else is ready.
- name: Write the etcd manifest (still disabled)
  copy:
    content: "{{ etcd_manifest }}"
    dest: "{{ etcd_manifests_aside }}/etcd.yaml"
    owner: root
    group: root
    mode: "0600"
