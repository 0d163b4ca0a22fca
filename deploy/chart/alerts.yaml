# Alert rules for Prometheus. They expect one job for each cluster, with "insidb" in its name.
groups:
  - name: insidb
    rules:
      - alert: InsiDBNodeDown
        expr: up{job=~".*insidb.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Read the last line of its log."

      - alert: InsiDBNodeNotReady
        expr: insidb_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs but does not serve. See `insic cluster status`."

      - alert: InsiDBUnavailable
        expr: count by (job) (up{job=~".*insidb.*"}) unless on (job) insidb_ready == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.job }} serves. Bring a majority back."

      - alert: InsiDBFrequentElections
        expr: max by (job, store) (changes(insidb_raft_term[15m])) > 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The store {{ $labels.store }} of {{ $labels.job }} keeps changing its leader. Check network and disks."

      - alert: InsiDBRequestsFail
        expr: |
          sum by (job, instance) (rate(insidb_http_requests_total{class!="system", status=~"5.."}[5m]))
            / sum by (job, instance) (rate(insidb_http_requests_total{class!="system"}[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fails more than 5 % of its requests. Its log has the error codes."

      - alert: InsiDBDiskSlow
        expr: histogram_quantile(0.99, rate(insidb_log_fsync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs on {{ $labels.instance }} take more than 250 ms. Check its disk."

      - alert: InsiDBDiskLow
        expr: insidb_disk_free_bytes < insidb_disk_size_bytes * 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of disk. Make room."

      - alert: InsiDBDiskFull
        expr: insidb_disk_free_bytes < 256 * 2^20 unless insidb_disk_free_bytes > insidb_disk_size_bytes / 32 unless insidb_disk_free_bytes > insidb_disk_size_bytes / 32
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has less than 256 MiB of disk left. Make room before you stop any node."

      - alert: InsiDBOpenFilesHigh
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) insidb_build_info
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses more than 80 % of the files that it may open. Raise the limit."

      # Failures may be hours apart, so only a newer backup resolves this alert.
      - alert: InsiDBBackupFails
        expr: |
          sum by (job) (increase(insidb_scheduled_backup_failures_total[1d])) > 2.5
            unless max by (job) (max_over_time(insidb_scheduled_backup_timestamp_seconds[1d]))
              >= max by (job) (max_over_time(insidb_scheduled_backup_failure_timestamp_seconds{step="store"}[1d]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backups of {{ $labels.job }} have failed repeatedly. The leader's log says why."

      # The 15 minutes bridge the time from a new backup to the end of its retention pass.
      - alert: InsiDBBackupRetentionFails
        expr: |
          max_over_time((
            max by (job) (insidb_scheduled_backup_failure_timestamp_seconds{step="retention"})
              >= max by (job) (insidb_scheduled_backup_timestamp_seconds > 0)
          )[15m:1m])
        labels: {severity: warning}
        annotations:
          summary: "Old backups of {{ $labels.job }} cannot be listed or deleted. The leader's log says why."

      - alert: InsiDBBackupOverdue
        expr: |
          time() - max by (job) (insidb_scheduled_backup_timestamp_seconds)
            > 2 * max by (job) (insidb_scheduled_backup_interval_seconds > 0)
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has made no backup for two intervals."

      - alert: InsiDBHistoryLags
        expr: max by (job) (insidb_history_lag_seconds) > 60
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The writes of the last {{ $value | humanizeDuration }} to {{ $labels.job }} are not archived."

      - alert: InsiDBHistoryGap
        expr: max by (job) (insidb_history_gaps) > 0 and max by (job) (insidb_history_restorable_seconds) < 86400
        labels: {severity: warning}
        annotations:
          summary: "The history of {{ $labels.job }} has a gap within the last day."

      - alert: InsiDBHistoryNotShared
        expr: insidb_history_destination_shared == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not find the archive at its destination."

      - alert: InsiDBCertificateExpires
        expr: insidb_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.instance }} ends within 14 days. Renew it."

      # To accept a finding, add a matcher such as name!="no_tls".
      - alert: InsiDBNotFitForProduction
        expr: max by (job, name) (insidb_findings{severity="serious"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the finding {{ $labels.name }}. Run `insic doctor`."

      - alert: InsiDBReloadFailed
        expr: insidb_last_reload_successful == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused its new settings or certificate, and may not start again."

      - alert: InsiDBVersionsDiffer
        expr: count by (job) (count by (job, version) (insidb_build_info)) > 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "The nodes of {{ $labels.job }} run different versions. Finish the upgrade."
