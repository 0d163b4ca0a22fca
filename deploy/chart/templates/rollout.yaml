{{- $name := include "insidb.fullname" . }}
{{- $job := print $name "-rollout" }}
{{- if .Values.rollout.enabled }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  labels: {{ include "insidb.labels" . }}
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
      serviceAccountName: {{ $job }}
      {{- include "insidb.pod" . | nindent 6 }}
      {{ empty .Values.tenants | ternary "containers" "initContainers" }}:
        - name: rollout
          {{- include "insidb.container" . | nindent 10 }}
          resources: {requests: {cpu: 10m}, limits: {memory: 128Mi}}
          args: [rollout, {{ $name }}, --wait, {{ .Values.rollout.wait }}]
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
              - configMap: {name: {{ $name }}-tenants}
              {{- range $tenant, $fields := .Values.tenants }}
              - secret: {name: {{ quote $fields.secretName }}, items: [{key: key, path: helm/{{ $tenant }}.key}]}
              {{- range $alias, $own := $fields.aliases }}
              - secret: {name: {{ quote $own.secretName }}, items: [{key: key, path: helm/{{ $tenant }}.{{ $alias }}.key}]}
              {{- end }}
              {{- end }}
              {{- with .Values.tls.secretName }}
              - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- end }}
      {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $job }}
  labels: {{ include "insidb.labels" . }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $job }}
  labels: {{ include "insidb.labels" . }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [pods], verbs: [list]}
  - apiGroups: [""]
    resources: [pods/eviction]
    resourceNames:
      {{- range until (int .Values.replicas) }}
      - {{ $name }}-{{ . }}
      {{- end }}
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $job }}
  labels: {{ include "insidb.labels" . }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $job }}}
subjects:
  - {kind: ServiceAccount, name: {{ $job }}, namespace: {{ quote .Release.Namespace }}}
{{- else if .Values.tenants }}
{{- fail "the tenants are applied by the rollout's Job: set rollout.enabled" }}
{{- end }}
