# For `promtool test rules`. In each case nothing fires after one hour, and exactly the named alerts after four.
rule_files: [alerts.yaml]
tests:
  - name: one node of two goes down
    interval: 1m
    input_series:
      - {series: 'up{job="insidb", instance="a"}', values: 1x60 0x180}
      - {series: 'up{job="insidb", instance="b"}', values: 1x240}
      - {series: 'insidb_ready{job="insidb", instance="b"}', values: 1x240}
      - {series: 'up{job="other", instance="a"}', values: 0x240}
    promql_expr_test:
      - &quiet
        expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples: []
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBNodeDown"}', value: 1}

  - name: the only node goes down
    interval: 1m
    input_series:
      - {series: 'up{job="insidb", instance="a"}', values: 1x60 0x180}
      - {series: 'insidb_ready{job="insidb", instance="a"}', values: 1x60 stale}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBNodeDown"}', value: 1}
          - {labels: '{alertname="InsiDBUnavailable"}', value: 1}

  - name: the last node stops serving
    interval: 1m
    input_series:
      - {series: 'up{job="insidb", instance="a"}', values: 1x240}
      - {series: 'insidb_ready{job="insidb", instance="a"}', values: 1x60 0x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBNodeNotReady"}', value: 1}
          - {labels: '{alertname="InsiDBUnavailable"}', value: 1}

  - name: one election, then one a minute
    interval: 1m
    input_series:
      - {series: 'insidb_raft_term{job="insidb", instance="a", store="vs"}', values: 1x50 2x9 3+1x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBFrequentElections"}', value: 1}

  - name: 1 % of the requests fail, then 10 %
    interval: 1m
    input_series:
      - {series: 'insidb_http_requests_total{job="insidb", instance="a", class="values", status="200"}', values: 0+90x240}
      - {series: 'insidb_http_requests_total{job="insidb", instance="a", class="values", status="503"}', values: 0+1x60 70+10x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBRequestsFail"}', value: 1}

  - name: syncs become slow
    interval: 1m
    input_series:
      - {series: 'insidb_log_fsync_seconds_bucket{job="insidb", instance="a", le="0.1"}', values: 0+10x60 600x180}
      - {series: 'insidb_log_fsync_seconds_bucket{job="insidb", instance="a", le="1"}', values: 0+10x240}
      - {series: 'insidb_log_fsync_seconds_bucket{job="insidb", instance="a", le="+Inf"}', values: 0+10x240}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBDiskSlow"}', value: 1}

  - name: a tenth of the disk is left
    interval: 1m
    input_series:
      - {series: 'insidb_disk_size_bytes{job="insidb", instance="a"}', values: 100e9x240}
      - {series: 'insidb_disk_free_bytes{job="insidb", instance="a"}', values: 20e9x60 10e9x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBDiskLow"}', value: 1}

  - name: a small volume at its quota is low, and not full
    interval: 1m
    input_series:
      - {series: 'insidb_disk_size_bytes{job="insidb", instance="a"}', values: 1e9x240}
      - {series: 'insidb_disk_free_bytes{job="insidb", instance="a"}', values: 2e8x60 1e8x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBDiskLow"}', value: 1}

  - name: the disk fills up
    interval: 1m
    input_series:
      - {series: 'insidb_disk_free_bytes{job="insidb", instance="a"}', values: 1e9x60 1e8x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBDiskFull"}', value: 1}

  - name: open files near their limit
    interval: 1m
    input_series:
      - {series: 'insidb_build_info{job="insidb", instance="a", version="1"}', values: 1x240}
      - {series: 'process_max_fds{job="insidb", instance="a"}', values: 100x240}
      - {series: 'process_open_fds{job="insidb", instance="a"}', values: 70x60 90x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBOpenFilesHigh"}', value: 1}

  - name: one backup fails, then all
    interval: 1m
    input_series:
      - {series: 'insidb_scheduled_backup_failures_total{job="insidb", instance="a"}', values: 0x30 1x29 2+1x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBBackupFails"}', value: 1}

  - name: backups keep failing, with long pauses and a restart of the node
    interval: 1m
    input_series:
      - {series: 'insidb_scheduled_backup_failures_total{job="insidb", instance="a"}', values: 0x60 1+1x4 5x59 6x99 0x14}
      - series: 'insidb_scheduled_backup_failure_timestamp_seconds{job="insidb", instance="a", step="store"}'
        values: 0x60 3660+60x4 3900x59 7560x99 0x14
      - {series: 'insidb_scheduled_backup_timestamp_seconds{job="insidb", instance="a"}', values: 60x240}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBBackupFails"}', value: 1}

  - name: backups fail on one node and then succeed on another, which cannot delete old ones later
    interval: 1m
    input_series:
      - {series: 'insidb_scheduled_backup_failures_total{job="insidb", instance="a"}', values: 0+1x20 20x219}
      - series: 'insidb_scheduled_backup_failure_timestamp_seconds{job="insidb", instance="a", step="store"}'
        values: 0+60x20 1200x219
      - series: 'insidb_scheduled_backup_failure_timestamp_seconds{job="insidb", instance="b", step="retention"}'
        values: 0x119 7205x120
      - {series: 'insidb_scheduled_backup_timestamp_seconds{job="insidb", instance="b"}', values: 0x29 1800x89 7200x117 14280x2}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBBackupRetentionFails"}', value: 1}

  - name: hourly backups stop, beside a cluster without a schedule
    interval: 1m
    input_series:
      - {series: 'insidb_scheduled_backup_interval_seconds{job="insidb", instance="a"}', values: 3600x240}
      - {series: 'insidb_scheduled_backup_timestamp_seconds{job="insidb", instance="a"}', values: 60x240}
      - {series: 'insidb_scheduled_backup_interval_seconds{job="insidb2", instance="a"}', values: 0x240}
      - {series: 'insidb_scheduled_backup_timestamp_seconds{job="insidb2", instance="a"}', values: 0x240}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBBackupOverdue"}', value: 1}

  - name: the archive lags, has a gap, and is not shared
    interval: 1m
    input_series:
      - {series: 'insidb_history_lag_seconds{job="insidb", instance="a"}', values: 3x60 60+60x180}
      - {series: 'insidb_history_gaps{job="insidb", instance="a"}', values: 1x240}
      - {series: 'insidb_history_restorable_seconds{job="insidb", instance="a"}', values: 90000x60 0+60x180}
      - {series: 'insidb_history_destination_shared{job="insidb", instance="a"}', values: 1x60 0x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBHistoryGap"}', value: 1}
          - {labels: '{alertname="InsiDBHistoryLags"}', value: 1}
          - {labels: '{alertname="InsiDBHistoryNotShared"}', value: 1}

  - name: a certificate ends in 14 days and two hours
    interval: 1m
    input_series:
      - {series: 'insidb_certificate_expiry_timestamp_seconds{job="insidb", instance="a", listener="peer"}', values: 1216800x240}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBCertificateExpires"}', value: 1}

  - name: a serious finding lasts
    interval: 1m
    input_series:
      - {series: 'insidb_findings{job="insidb", instance="a", name="disk_low", severity="warning"}', values: 1x240}
      - {series: 'insidb_findings{job="insidb", instance="a", name="no_tls", severity="serious"}', values: 0x60 1x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBNotFitForProduction"}', value: 1}

  - name: a reload fails
    interval: 1m
    input_series:
      - {series: 'insidb_last_reload_successful{job="insidb", instance="a"}', values: 1x60 0x180}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBReloadFailed"}', value: 1}

  - name: an upgrade stays unfinished
    interval: 1m
    input_series:
      - {series: 'insidb_build_info{job="insidb", instance="a", version="1"}', values: 1x240}
      - {series: 'insidb_build_info{job="insidb", instance="b", version="2"}', values: 1x240}
    promql_expr_test:
      - *quiet
      - expr: *firing
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="InsiDBVersionsDiffer"}', value: 1}
