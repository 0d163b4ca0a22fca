{{- if .Values.tenants }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-tenants
data:
  tenants.toml: |
    owner = "helm"
    {{- $used := list }}
    {{- range $tenant, $fields := .Values.tenants }}
    {{- if has $fields.secretName $used }}{{ fail (printf "give tenants.%s a Secret of its own" $tenant) }}{{ end }}
    {{- $used = append $used $fields.secretName }}
    [tenants.{{ $tenant }}]
    {{- range $field, $value := omit $fields "secretName" }}
    {{ $field }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}
