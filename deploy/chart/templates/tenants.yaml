{{- if .Values.tenants }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-tenants
data:
  tenants.toml: |
    owner = "helm"
    {{- range $tenant, $fields := .Values.tenants }}
    [tenants.{{ $tenant }}]
    {{- range $field, $value := omit $fields "secretName" }}
    {{ $field }} = {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}
