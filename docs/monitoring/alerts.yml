# Prometheus alerts for the /metrics of `kopsrun serve`. Load backup-alerts.yml too. The thresholds assume one-year certificates: adjust them.
groups:
- name: kopsrun
  rules:
  - alert: KopsrunIsBlind
    expr: time() - kopsrun_seen_timestamp_seconds > 600 or absent(kopsrun_leader)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: kopsrun is not running, or has not checked the cluster for ten minutes
  - alert: EtcdQuorumAtRisk
    expr: kopsrun_etcd_tolerance < 1
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: 'etcd failure tolerance is {{ $value }}; replace the failed member: kopsrun replace-node'
  # Remove this alert if the inventory has no etcd hosts.
  - alert: EtcdIsSilent
    expr: kopsrun_seen_timestamp_seconds unless on(job, instance) kopsrun_etcd_tolerance
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: 'no etcd member is reachable: kopsrun etcd status'
  - alert: KubernetesIsSilent
    expr: kopsrun_seen_timestamp_seconds unless on(job, instance) kopsrun_node_ready
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: 'no API server is reachable: kopsrun status'
  - alert: NodeNotReady
    expr: kopsrun_node_ready == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.node }} is not Ready'
  - alert: LossHasNoRecoveryPath
    expr: kopsrun_loss_has_recovery_path == 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: 'the {{ $labels.scope }} {{ $labels.name }} could not be replaced after a loss: kopsrun doctor'
  - alert: CertificateEndsSoon
    expr: kopsrun_certificate_expiry_timestamp_seconds - time() < 14 * 86400
    labels: {severity: warning}
    annotations:
      summary: 'a certificate on {{ $labels.node }} expires within two weeks: kopsrun certs renew'
  - alert: OperationWaits
    expr: kopsrun_runs_waiting > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: 'an operation was interrupted and must be resumed: kopsrun status'
