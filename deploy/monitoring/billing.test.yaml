# For `promtool test rules`: the queries of docs/tenants.md.
evaluation_interval: 1h
tests:
  - name: a node restarts, and a tenant has data for half the month
    interval: 1h
    input_series:
      - {series: 'insidb_usage_requests_total{key_uuid="t", instance="a"}', values: 0+10x720}
      - {series: 'insidb_usage_requests_total{key_uuid="t", instance="b"}', values: 0+1x360 1+1x359}
      - {series: 'insidb_usage_stored_bytes{key_uuid="t", store="vs", instance="a"}', values: _x361 100x359}
      - {series: 'insidb_usage_stored_bytes{key_uuid="t", store="vs", instance="b"}', values: _x361 100x359}
    promql_expr_test:
      - expr: round(sum by (key_uuid) (increase(insidb_usage_requests_total[30d])))
        eval_time: 30d
        exp_samples:
          - {labels: '{key_uuid="t"}', value: 7920}
      - expr: sum_over_time(max by (key_uuid, store) (insidb_usage_stored_bytes)[30d:1h]) / (30 * 24)
        eval_time: 30d
        exp_samples:
          - {labels: '{key_uuid="t", store="vs"}', value: 50}
