{{- $name := include "insidb.fullname" . }}
{{- $tls := .Values.tls.secretName }}
{{- $domain := print $name "-peers.$(POD_NAMESPACE).svc" }}
{{- /* One wildcard in a certificate covers the long names, but not the short ones. */}}
{{- $peers := empty $tls | ternary (print $name "-peers") $domain }}
{{- $secrets := dict }}
{{- if $tls }}{{ $_ := set $secrets "tls" $tls }}{{ end }}
{{- if .Values.history.bucket }}
{{- $_ := set $secrets "history" (required "history.secretName must name the Secret with the bucket's credentials" .Values.history.secretName) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "insidb.labels" . }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # No node is ready without a majority, so none may wait for another one's readiness.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update deletes a pod even while another one is down. A rollout evicts them instead.
  # The null clears what Kubernetes has filled in if the StatefulSet had rolling updates before.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "insidb.selector" . }}
  template:
    metadata:
      labels: {{ include "insidb.labels" . }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- include "insidb.pod" . | nindent 6 }}
      # More than drain_ms and shutdown_timeout_ms together.
      terminationGracePeriodSeconds: 30
      {{- if .Values.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "insidb.selector" . }}
      {{- end }}
      containers:
        - name: insid
          {{- include "insidb.container" . | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            {{- include "insidb.secret" . | nindent 12 }}
            {{- with (.Values.password).secretName }}
            - name: INSIDB_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: password}
            {{- end }}
            {{- with (.Values.password).cacheDatabases }}
            - name: INSIDB_CACHE_DATABASES
              value: {{ quote . }}
            {{- end }}
            {{- if (.Values.password).redisCluster }}
            - name: INSIDB_REDIS_CLUSTER
              value: "true"
            {{- end }}
            - name: INSIDB_PEER_ADDRESS
              value: 0.0.0.0:8082
            - name: INSIDB_PEER_ADVERTISE
              value: $(POD_NAME).{{ $peers }}:8082
            - name: INSIDB_JOIN
              value: {{ range until (int .Values.replicas) }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $peers }}:8082{{ end }}
            - name: INSIDB_FOUNDER
              value: {{ $name }}-0.{{ $peers }}:8082
            - name: INSIDB_RESP_ADDRESS
              value: 0.0.0.0:6380
            - name: INSIDB_SENTINEL_ADDRESS
              value: 0.0.0.0:26380
            # Sentinels tell clients these names, which resolve in every namespace.
            - name: INSIDB_RESP_ADVERTISE
              value: $(POD_NAME).{{ $domain }}:6380
            - name: INSIDB_SENTINEL_ADVERTISE
              value: $(POD_NAME).{{ $domain }}:26380
            {{- range $setting, $value := mergeOverwrite (include "insidb.settings" . | fromYaml) .Values.settings }}
            - name: INSIDB_{{ upper $setting }}
              value: {{ kindIs "float64" $value | ternary (toJson $value) (join "," $value) | quote }}
            {{- end }}
          ports:
            - {name: public, containerPort: 8080}
            - {name: private, containerPort: 8081}
            - {name: peer, containerPort: 8082}
            - {name: redis, containerPort: 6380}
            - {name: sentinel, containerPort: 26380}
          # A node has an hour to re-apply its log or to join. The public probes ignore permitted_ips.
          startupProbe:
            httpGet: {path: /livez, port: public{{ if $tls }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: public{{ if $tls }}, scheme: HTTPS{{ end }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: public{{ if $tls }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/insidb}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/insidb/{{ $volume }}}
            {{- end }}
      {{- with $secrets }}
      volumes:
        {{- range $volume, $secret := . }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: {{ .Values.storage.size }}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
