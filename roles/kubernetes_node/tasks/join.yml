---
# They may be left from an earlier attempt, or from an earlier node on this machine.
- name: Remove old kubelet credentials
  file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/kubernetes/kubelet.conf
    - /etc/kubernetes/bootstrap-kubelet.conf
    - /etc/kubernetes/pki/ca.crt
  when: not (node_is_control_plane and item.endswith('.crt'))

- name: Stop the kubelet and enable it at boot
  systemd:
    name: kubelet.service
    daemon_reload: true
    state: stopped
    enabled: true

# The manifest directory may not be empty: static pods that every node runs, such as an API load balancer, were copied from another node.
# A control-plane node has its certificates and manifests already, which the preflight checks would refuse.
- name: Run kubeadm join
  command:
    argv:
      - kubeadm
      - join
      - --config={{ kubeadm_config }}
      - --skip-phases={{ 'preflight' if node_is_control_plane else '' }}
      - --ignore-preflight-errors={{ (kubeadm_ignore_preflight_errors + ([] if 'all' in kubeadm_ignore_preflight_errors else ['DirAvailable--etc-kubernetes-manifests'])) | join(',') }}
  # It only talks to the cluster, which a proxy of /etc/environment can't reach.
  environment: {NO_PROXY: "*"}
