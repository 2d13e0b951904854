---
# kubeadm keeps the certificates, kubeconfigs and etcd data that it finds, so it can simply run again. Only what names the endpoint is made
# again, where the configuration was corrected.
# Restored data may have admission webhooks that refuse kubeadm's writes, so the phases that write wait for the tag upload. Even
# wait-control-plane writes. The add-ons of restored data stay as they are.
- name: Run kubeadm init
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      if [ -e $dir/joined ] && [ -e $kube/kubelet.conf ]; then exit 0; fi
      rm -f $dir/joined $dir/uploaded $dir/network $dir/addons $dir/verified
      systemctl stop kubelet
      if [ -e $dir/init.tried ] && ! cmp -s $dir/init.yaml $dir/init.tried; then
        rm -f $kube/pki/apiserver.crt $kube/admin.conf $kube/super-admin.conf $kube/kubelet.conf
      fi
      cp $dir/init.yaml $dir/init.tried
      remove_half_written
      skipped=preflight,show-join-command
      [ -z "$restored" ] || skipped=$skipped,wait-control-plane,kubelet-finalize,upload-config,upload-certs,mark-control-plane,bootstrap-token,addon
      run_kubeadm init --config $dir/init.yaml --skip-token-print --skip-phases="$skipped"
      if [ -n "$restored" ]; then
        end=$(($(date +%s) + 600))
        until kubectl --kubeconfig $kube/admin.conf --request-timeout 10s get --raw /api/v1/namespaces/kube-system >/dev/null 2>$dir/kubeadm.errors; do
          [ "$(date +%s)" -lt $end ] || { cat $dir/kubeadm.errors >&2; exit 1; }
          sleep 1
        done
        run_kubeadm init phase kubelet-finalize all --config $dir/init.yaml
      fi
      replace_server admin.conf "$endpoint" "$admin" || true
      record_stage joined "$note"
  environment:
    mark: "{{ cluster_mark | string }}"
    restored: "{{ 'yes' if cluster_is_restored else '' }}"
    endpoint: "{{ cluster_endpoint }}"
    admin: "{{ cluster_admin_server }}"
    note: "{{ cluster_stage_note }}"
  tags: init

- name: Update kubeadm's objects in the cluster
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      run_kubeadm init phase upload-config all --config $dir/init.yaml
      run_kubeadm init phase mark-control-plane --config $dir/init.yaml
      run_kubeadm init phase bootstrap-token --config $dir/init.yaml --skip-token-print
      record_stage uploaded ''
  environment:
    mark: "{{ cluster_mark | string }}"
  tags: upload
