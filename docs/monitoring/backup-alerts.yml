# Prometheus alerts for scheduled backups. They fit a timer with --metrics, which node_exporter reads, and the /metrics of `kopsrun serve`.
# The thresholds assume at least one backup a day: adjust them.
groups:
- name: kopsrun-backups
  rules:
  - alert: ScheduleFails
    expr: kopsrun_schedule_failures > 0
    labels: {severity: warning}
    annotations:
      summary: 'the last run of {{ $labels.schedule }} has failed ({{ $value }} in a row): kopsrun runs'
  - alert: BackupIsOld
    # With several daemons, only the leader takes backups.
    expr: time() - max without (instance) (kopsrun_backup_taken_timestamp_seconds) > 26 * 3600
    labels: {severity: critical}
    annotations:
      summary: no backup was taken in the last 26 hours
  - alert: BackupIsMissing
    # The second line is for a daemon without a backup, beside other clusters that have one.
    expr: >-
      absent(kopsrun_backup_taken_timestamp_seconds)
      or max by (job) (kopsrun_seen_timestamp_seconds) unless on(job) kopsrun_backup_taken_timestamp_seconds
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: nothing reports a backup; the controller may be down
  - alert: BackupIsNotProven
    expr: time() - max without (instance) (kopsrun_backup_verified_timestamp_seconds) > 8 * 86400
    labels: {severity: warning}
    annotations:
      summary: 'no backup from the last 8 days is verified: kopsrun backup drill'
