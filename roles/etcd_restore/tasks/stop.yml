---
- name: Look for manifests of static pods
  stat:
    path: /etc/kubernetes/manifests
  register: etcd_manifests

- name: Directory for the manifests of the control plane
  file:
    path: "{{ etcd_manifests_aside }}"
    state: directory
    owner: root
    mode: "0700"
  when: etcd_manifests.stat.exists

# The kubelet stops a static pod when its manifest is gone.
- name: Take the manifests of the control plane from the kubelet
  command:
    argv: ["mv", "-T", "--", "/etc/kubernetes/manifests/{{ item }}.yaml", "{{ etcd_manifests_aside }}/{{ item }}.yaml"]
    removes: "/etc/kubernetes/manifests/{{ item }}.yaml"
  loop: "{{ etcd_control_plane }}"
  when: etcd_manifests.stat.exists

# They would start again with the machine, and speak to an etcd that isn't whole: so they are disabled too, and noted down.
- name: Stop the services of the control plane
  shell: |
    for unit in {{ etcd_control_plane | join(' ') }}; do
      enabled=$(systemctl is-enabled "$unit" 2>/dev/null || true)
      case $enabled in
        enabled*) ;;
        *) systemctl is-active -q "$unit" || continue ;;
      esac
      mkdir -p -m 0700 "$aside"
      echo "$enabled" >"$aside/$unit.unit"
      systemctl disable -q --now "$unit"
      echo "$unit"
    done
  environment:
    aside: "{{ etcd_manifests_aside }}"
  register: etcd_units
  changed_when: etcd_units.stdout != ""

- name: Stop etcd
  import_role:
    name: etcd_service
    tasks_from: stop
  when: etcd_is_member

# A kubelet may not run, or may end no pods (see the role etcd_service). They keep no state, and an API server without etcd waits for its
# SIGKILL anyway. Those of other clusters, in pods, have a network of their own.
- name: End the static pods of the control plane
  command:
    argv: [pkill, -KILL, --ns, "1", --nslist, net, -x, "kube-apiserver|kube-controller|kube-scheduler"]
  register: etcd_pods
  changed_when: etcd_pods.rc == 0
  failed_when: false
  when: etcd_manifests.stat.exists
