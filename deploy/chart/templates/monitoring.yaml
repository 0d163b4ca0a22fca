{{- $name := include "insidb.fullname" . }}
{{- $labels := include "insidb.labels" . | fromYaml }}
{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (dict) .Values.monitoring.labels $labels | toJson }}
spec:
  selector:
    matchLabels: {{ include "insidb.selector" . }}
  podMetricsEndpoints:
    - port: private
      # The alerts expect one job for each cluster, with insidb in its name.
      relabelings:
        - {action: replace, targetLabel: job, replacement: insidb/{{ .Release.Namespace }}/{{ $name }}}
      {{- with .Values.monitoring.secretName }}
      authorization:
        credentials: {name: {{ quote . }}, key: key}
      {{- end }}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ include "insidb.host" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ merge (dict) .Values.monitoring.labels $labels | toJson }}
spec: {{- .Files.Get "alerts.yaml" | required "this copy of the chart lacks alerts.yaml" | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels: {{ merge (dict "grafana_dashboard" "1") $labels | toJson }}
data:
  insidb.json: {{ .Files.Get "dashboard.json" | required "this copy of the chart lacks dashboard.json" | toJson }}
{{- end }}
