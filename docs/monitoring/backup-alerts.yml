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
    # Each timer counts by itself. Of several daemons, only the leader takes backups.
    expr: >-
      time() - kopsrun_backup_taken_timestamp_seconds{schedule!=""} > 26 * 3600
      or time() - max without (instance) (kopsrun_backup_taken_timestamp_seconds{schedule=""}) > 26 * 3600
    labels: {severity: critical}
    annotations:
      summary: no backup was taken in the last 26 hours
  - alert: BackupIsMissing
    # A timer that has stopped reporting, for a week; no report at all; a daemon without a backup.
    expr: >-
      (last_over_time(kopsrun_backup_taken_timestamp_seconds{schedule!=""}[7d]) unless kopsrun_backup_taken_timestamp_seconds)
      or on() absent(kopsrun_backup_taken_timestamp_seconds)
      or max by (job) (kopsrun_seen_timestamp_seconds) unless on(job) kopsrun_backup_taken_timestamp_seconds
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: a backup is no longer reported; its controller may be down
  - alert: BackupIsNotProven
    expr: >-
      time() - kopsrun_backup_verified_timestamp_seconds{schedule!=""} > 8 * 86400
      or time() - max without (instance) (kopsrun_backup_verified_timestamp_seconds{schedule=""}) > 8 * 86400
    labels: {severity: warning}
    annotations:
      summary: 'no backup from the last 8 days is verified: kopsrun backup drill'
  - alert: BackupLacksHosts
    expr: kopsrun_backup_missing_hosts > 0
    for: 1d
    labels: {severity: warning}
    annotations:
      summary: 'for a day, backups have lacked the files of {{ $value }} hosts: kopsrun backup list'
