---
# After a few failed starts, systemd refuses more for a while: also the one with corrected settings.
- name: Forget earlier failures of the container runtime
  command:
    argv: [systemctl, reset-failed, "{{ node_runtime_unit }}"]
  changed_when: false
  failed_when: false
  tags: runtime

# A restart, because a package may have started it before its settings were there.
- name: Enable and restart the container runtime
  systemd:
    name: "{{ node_runtime_unit }}"
    state: restarted
    enabled: true
    daemon_reload: true
  tags: runtime

# crictl pulls as the kubelet would. ctr knows the mirrors, and gets the runtime's proxy. From containerd 2 on, it needs --local for them.
- name: Pull the sandbox image
  shell:
    cmd: |
      {{ kopsrun_with_runtime_proxy }}
      pull() {
        case $runtime in
          containerd)
            ! ctr -n k8s.io images list -q | grep -qxF "$image" && ! timeout 120 crictl pull "$image" || return 0
            ! ctr images pull --help | grep -q -e '^ *--local' || set -- --local
            with_runtime_proxy timeout 120 ctr -n k8s.io images pull "$@" --hosts-dir /etc/containerd/certs.d "$image"
            ;;
          docker) docker image inspect "$image" || timeout 120 docker pull "$image" ;;
          *) ! command -v crictl || crictl inspecti "$image" || timeout 120 crictl pull "$image" ;;
        esac
      }
      said=$(pull 2>&1) || { echo "$said" | tail -n 1 | cut -c -300 >&2; exit 1; }
  environment:
    runtime: "{{ node_runtime }}"
    image: "{{ node_sandbox_image }}"
  tags: sandbox-image

- name: Try the programs that start containers
  command:
    argv: ["{{ item }}", --version]
  loop: "{{ node_runtime_helpers }}"
  changed_when: false
  tags: try-kubelet

# The kubelet is the one client of CRI that every node has.
- name: Try the kubelet without the cluster
  command:
    argv: "{{ ['sh', '-c', lookup('file', 'try_kubelet.sh'), 'sh'] + node_kubelet_command }}"
    expand_argument_vars: false
  tags: try-kubelet
