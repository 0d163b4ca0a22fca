{{- /* Whether the namespace has a StatefulSet of this name whose pods the chart 0.6.0 has selected by that name alone. */}}
{{- define "insidb.hasLegacySet" -}}
{{- with (lookup "apps/v1" "StatefulSet" .namespace .name).spec }}
{{- if and (eq .serviceName (print $.name "-peers")) (eq (len .selector.matchLabels) 1) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* Whether to keep the names and the selector of the chart 0.6.0. Other names would lose the volumes, and a selector cannot change. */}}
{{- define "insidb.isLegacy" -}}
{{- $namespace := .Release.Namespace }}
{{- if kindIs "bool" .Values.legacyNames }}
{{- if .Values.legacyNames }}true{{ end }}
{{- else if or .Values.nameOverride .Values.fullnameOverride }}
{{- else if include "insidb.hasLegacySet" (dict "namespace" $namespace "name" .Release.Name) }}true
{{- else if .Chart.IsRoot }}
{{- /* `helm template` and Argo CD see no object at all, so the installation may be an old one. */}}
{{- if not (lookup "v1" "ServiceAccount" $namespace "default") }}true{{ end }}
{{- else }}
{{- /* An uninstallation keeps the volumes. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" .Release.Name "-0") }}
{{- if deepEqual ($claim.metadata).labels (dict "app.kubernetes.io/name" .Release.Name) }}true{{ end }}
{{- end }}
{{- end }}

{{- /* On its own the chart is named after its release. As a dependency it leaves that name to the application. */}}
{{- define "insidb.name" -}}
{{- $isAlone := or .Chart.IsRoot (include "insidb.isLegacy" .) }}
{{- .Values.nameOverride | default ($isAlone | empty | ternary .Chart.Name .Release.Name) }}
{{- end }}

{{- /* A StatefulSet with a longer name gets no pods. */}}
{{- define "insidb.fullname" -}}
{{- $isAlone := and (not .Values.nameOverride) (or .Chart.IsRoot (include "insidb.isLegacy" .)) }}
{{- $own := include "insidb.name" . }}
{{- $joined := print (.Release.Name | trunc (int (sub 51 (len $own))) | trimSuffix "-") "-" $own }}
{{- .Values.fullnameOverride | default ($isAlone | empty | ternary $joined .Release.Name) }}
{{- end }}

{{- define "insidb.selector" -}}
{{- $name := include "insidb.name" . }}
{{- if include "insidb.isLegacy" . -}}
{app.kubernetes.io/name: {{ quote $name }}}
{{- else if include "insidb.hasLegacySet" (dict "namespace" .Release.Namespace "name" $name) }}
{{- fail (printf "the StatefulSet %s is of the chart 0.6.0, and would select these pods too: set another nameOverride. If it is this release's own, remove the overrides" $name) }}
{{- else -}}
{app.kubernetes.io/name: {{ quote $name }}, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}
{{- end }}

{{- define "insidb.labels" -}}
{app.kubernetes.io/name: {{ include "insidb.name" . | quote }}, app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- print ", app.kubernetes.io/version: " (.Values.image.tag | default .Chart.AppVersion | splitList "@" | first | trunc 63 | quote) }}
{{- print ", app.kubernetes.io/managed-by: " .Release.Service ", helm.sh/chart: " .Chart.Name "-" (replace "+" "_" .Chart.Version) }}}
{{- end }}

{{- define "insidb.host" -}}
{{- $name := include "insidb.fullname" . }}
{{- $name }}-0.{{ $name }}-peers.{{ .Release.Namespace }}.svc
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
    secretKeyRef: {name: {{ .Values.secretName | default (include "insidb.fullname" .) }}, key: instance-secret}
{{- end }}

{{- define "insidb.settings" -}}
{{- /* The nodes accept resp_strict_select, a former setting. */}}
{{- range without (keys .Values.settings) "resp_strict_select" }}
{{- if not (has . ($.Files.Lines "settings.txt")) }}{{ fail (printf "settings.%s is unknown: config/insid.toml lists the settings" .) }}{{ end }}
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
