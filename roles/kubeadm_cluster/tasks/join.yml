---
# It needs its token until it ends.
- name: Wait for the kubeadm of an earlier run
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
  environment:
    mark: "{{ cluster_mark | string }}"
  changed_when: false
  tags: wait

# A kubelet that has its certificate goes on: kubeadm would refuse to start one whose node is Ready. The later phases can be repeated, also
# with an etcd learner or voter that an earlier attempt has added.
- name: Run kubeadm join
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      trap 'rm -f $dir/join.conf' EXIT
      rm -f $dir/joined
      systemctl stop kubelet
      if has_kubelet_certificate; then
        skipped=preflight,kubelet-start
        systemctl start kubelet
      else
        skipped=
        rm -f $kube/kubelet.conf $kube/bootstrap-kubelet.conf
        [ -n "$control_plane" ] || rm -f $kube/pki/ca.crt
      fi
      if [ -n "$control_plane" ]; then
        remove_half_written
        run_kubeadm join phase control-plane-prepare all --config $dir/join.yaml
        # kubeadm finds etcd with this kubeconfig, and the endpoint may be the API server that this node does not have yet.
        replace_server admin.conf https:// "$init" || true
        # The next node can join as soon as this etcd member votes. The API servers are waited for at the end.
        skipped=${skipped:-preflight},control-plane-prepare,wait-control-plane
      fi
      run_kubeadm join --config $dir/join.yaml --skip-phases="$skipped"
      [ -z "$control_plane" ] || replace_server admin.conf "$init" "$admin" || true
  environment:
    mark: "{{ cluster_mark | string }}"
    control_plane: "{{ 'yes' if cluster_is_control_plane else '' }}"
    init: "{{ cluster_init_server }}"
    admin: "{{ cluster_admin_server }}"
  tags: join

# The file "restart" says that a restart is due, should the run be killed before it.
- name: Point the kubelet to the API endpoint
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      ! grep -qF "server: $init" $kube/kubelet.conf || touch $dir/restart
      replace_server kubelet.conf "$init" "$endpoint" || true
      [ ! -e $dir/restart ] || { systemctl restart kubelet; rm $dir/restart; }
      record_stage joined ''
  environment:
    mark: "{{ cluster_mark | string }}"
    init: "{{ cluster_init_server }}"
    endpoint: "{{ cluster_endpoint }}"
  tags: endpoint
