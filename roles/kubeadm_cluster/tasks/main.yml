---
# The plan may have waited long for its confirmation, so the machine is asked again.
- name: Mark the empty machine
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      set -e
      take_lock
      ! has_mark || exit 0
      trace=$(list_traces | head -n 1)
      [ -z "$keeps_etcd" ] || trace=$(list_traces | grep -vE "($etcd_traces)\$" | head -n 1)
      [ -z "$trace" ] || { echo "the machine is no longer empty: it has $trace" >&2; exit 1; }
      find $dir -type f ! -name lock -delete
      record_stage mark "$mark"
  environment:
    mark: "{{ cluster_mark | string }}"
    keeps_etcd: "{{ 'yes' if cluster_keeps_etcd else '' }}"
    etcd_traces: "{{ cluster_etcd_traces | join('|') }}"
  tags: mark

# Only once: the checks fail on a machine where kubeadm has begun.
# A restore of etcd has brought the certificates of the old API server too. kubeadm would keep them, with their old names and dates.
- name: Run kubeadm's preflight checks
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      if [ -n "$keeps_etcd" ] && [ ! -e $dir/checked ]; then
        for name in apiserver apiserver-kubelet-client front-proxy-client; do rm -f $kube/pki/$name.crt $kube/pki/$name.key; done
      fi
      [ -e $dir/checked ] || run_kubeadm init phase preflight --config $dir/preflight.yaml
      record_stage checked ''
  environment:
    mark: "{{ cluster_mark | string }}"
    keeps_etcd: "{{ 'yes' if cluster_keeps_etcd else '' }}"
  tags: preflight

- name: Restore the snapshot
  import_tasks: restore.yml
  tags: restore-etcd

- name: Start the first control-plane node
  import_tasks: init.yml

# Definitions of custom resources are too large for the annotation of a client-side apply. The server refuses unknown fields by itself.
# Some errors pass: a definition or a webhook of an earlier manifest is not served yet, or etcd pauses. Then kopsrun runs this tag again.
- name: Apply a manifest
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      rm -f $dir/pending
      said=$(kubectl --kubeconfig $kube/admin.conf --cache-dir $dir/cache apply --server-side --force-conflicts --validate=false \
        -f $dir/manifest.yaml 2>&1 >/dev/null) && exec rm $dir/manifest.yaml
      passing='no matches for kind|failed calling webhook|connection refused|etcdserver|unable to handle the request|imeout'
      reason=$(echo "$said" | grep -m 1 -E "$passing") || { echo "$said" >&2; exit 1; }
      record_stage pending "$reason"
  environment:
    mark: "{{ cluster_mark | string }}"
  tags: manifest

- name: Join the other machines
  import_tasks: join.yml

- name: Record that a stage is done
  shell:
    cmd: |
      {{ lookup('file', 'functions.sh') }}
      begin
      record_stage "$stage" "$note"
  environment:
    mark: "{{ cluster_mark | string }}"
    stage: "{{ cluster_stage }}"
    note: "{{ cluster_stage_note }}"
  tags: record

# The mark goes first: the other files mean nothing without it.
- name: Remove the mark
  file:
    path: "{{ item }}"
    state: absent
  loop: [/var/lib/kopsrun/create/mark, /var/lib/kopsrun/create]
  tags: unmark
