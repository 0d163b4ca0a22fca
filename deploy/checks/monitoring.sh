# Each alert fires in a test. Prometheus scrapes a real node, finds each metric that is named, and has data for each panel.
. deploy/checks/assert.sh
cd deploy/monitoring || exit

promtool check rules alerts.yaml
promtool test rules alerts.test.yaml billing.test.yaml
diff <(grep -oP 'alert: \K\w+' alerts.yaml | sort) <(grep -oP 'alertname="\K\w+' alerts.test.yaml | sort -u)

insid init --data-dir "$WORK/node" --certificate-for 127.0.0.1
mkdir "$WORK/backups"
INSIDB_BACKUP_EVERY=1d INSIDB_BACKUP_HISTORY=1d INSIDB_BACKUP_DIRECTORY=$WORK/backups \
    insid run --config "$WORK/node/insid.toml" --log-level warn &
cat >"$WORK/prometheus.yaml" <<END
scrape_configs:
  - job_name: insidb
    scrape_interval: 1s
    scheme: https
    tls_config: {ca_file: node/tls.crt}
    static_configs: [{targets: ["127.0.0.1:8081"]}]
END
prometheus --config.file "$WORK/prometheus.yaml" --storage.tsdb.path "$WORK/series" --web.listen-address 127.0.0.1:9090 \
    --log.level warn &

grep -ohE '\b(insidb|process)_\w+' alerts.yaml dashboard.json | sort -u >"$WORK/queries"
jq -r '.panels[].targets[].expr | gsub("[$]job"; "insidb") | gsub("[$]__rate_interval"; "1m")' dashboard.json >>"$WORK/queries"
while read -r query; do
    eventually prints '* => *' promtool query instant http://127.0.0.1:9090 "$query"
done <"$WORK/queries"
