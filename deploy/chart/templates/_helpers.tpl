{{- define "insidb.labels" -}}
{app.kubernetes.io/name: {{ .Release.Name }}}
{{- end }}

{{- define "insidb.host" -}}
{{ .Release.Name }}-0.{{ .Release.Name }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "insidb.pod" -}}
# The services' variables would begin with INSIDB_, as settings do.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $name, $value := pick .Values "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" }}
{{- if $value }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "insidb.container" -}}
image: {{ required "set image.repository" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "insidb.secret" -}}
- name: INSIDB_INSTANCE_SECRET
  valueFrom:
    secretKeyRef: {name: {{ .Values.secretName | default .Release.Name }}, key: instance-secret}
{{- end }}

{{- define "insidb.settings" -}}
{{- range keys .Values.settings }}
{{- if not (contains (printf "\n%s = " .) ($.Files.Get "insid.toml")) }}{{ fail (printf "settings.%s is unknown: config/insid.toml lists the settings" .) }}{{ end }}
{{- if regexMatch "_(address|advertise)$|^(join|founder|data_dir)$" . }}{{ fail (printf "remove settings.%s, which the chart chooses" .) }}{{ end }}
{{- end }}
drain_ms: 5000
{{- if (.Values.resources.limits).memory }}
memory: auto
{{- end }}
{{- if .Values.tls.secretName }}
{{- range list "public" "private" "peer" }}
{{ . }}_tls_certificate: /etc/insidb/tls/tls.crt
{{ . }}_tls_key: /etc/insidb/tls/tls.key
{{- end }}
peer_tls_ca: /etc/insidb/tls/ca.crt
{{- end }}
{{- with .Values.history }}
{{- if .bucket }}
backup_bucket: {{ quote .bucket }}
backup_endpoint: {{ quote .endpoint }}
backup_region: {{ quote .region }}
backup_every: {{ .backupEvery }}
backup_history: {{ .window }}
backup_credentials_file: /etc/insidb/history/credentials
{{- with .recipients }}
backup_recipients: {{ toJson . }}
backup_identity_file: /etc/insidb/history/identity
{{- end }}
{{- end }}
{{- end }}
{{- end }}
