{{- if .Values.tenants }}
{{- $entries := dict }}
{{- range $tenant, $fields := .Values.tenants }}
{{- $_ := set $entries $tenant $fields }}
{{- range $alias, $own := $fields.aliases }}{{ $_ := set $entries (print $tenant ".aliases." $alias) $own }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "insidb.fullname" . }}-tenants
  labels: {{ include "insidb.labels" . }}
data:
  tenants.toml: |
    owner = "helm"
    {{- $used := list }}
    {{- range $entry, $fields := $entries }}
    {{- if has $fields.secretName $used }}{{ fail (printf "give tenants.%s a Secret of its own" $entry) }}{{ end }}
    {{- $used = append $used $fields.secretName }}
    [tenants.{{ $entry }}]
    {{- range $field, $value := omit $fields "secretName" "aliases" }}
    {{ $field }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}
