{{- $name := print .Release.Name "-rollout" }}
{{- if .Values.rollout.enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # PostSync would wait for a broken pod, which only this Job can replace.
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}
      {{- include "insidb.pod" . | nindent 6 }}
      {{ empty .Values.tenants | ternary "containers" "initContainers" }}:
        - name: rollout
          {{- include "insidb.container" . | nindent 10 }}
          resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
          args: [rollout, {{ .Release.Name }}, --wait, {{ .Values.rollout.wait }}]
      {{- if .Values.tenants }}
      containers:
        - name: tenants
          {{- include "insidb.container" . | nindent 10 }}
          resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
          # Without --prune, it deletes nothing.
          args: [root-key, --config, /etc/insidb/insid.toml, --, insic, apply, /tenants/tenants.toml, --secrets, /tenants
            {{- if .Values.tls.secretName }}, --ca, /tenants/ca.crt{{ end }}]
          env:
            {{- include "insidb.secret" . | nindent 12 }}
            - name: INSIDB_ADMIN_URL
              value: http{{ if .Values.tls.secretName }}s{{ end }}://{{ include "insidb.host" . }}:8081
          volumeMounts:
            - {name: tenants, mountPath: /tenants}
      volumes:
        - name: tenants
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: {{ .Release.Name }}-tenants}
              {{- range $tenant, $fields := .Values.tenants }}
              - secret: {name: {{ quote $fields.secretName }}, items: [{key: key, path: helm/{{ $tenant }}.key}]}
              {{- end }}
              {{- with .Values.tls.secretName }}
              - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- end }}
      {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
{{- else if .Values.tenants }}
{{- fail "the tenants are applied by the rollout's Job: set rollout.enabled" }}
{{- end }}
