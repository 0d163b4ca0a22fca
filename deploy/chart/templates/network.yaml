{{- $name := include "insidb.fullname" . }}
# For tenants: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ include "insidb.labels" . }}
spec:
  selector: {{ include "insidb.selector" . }}
  ports:
    - {name: public, port: 8080, targetPort: public}
    - {name: redis, port: 6380, targetPort: redis}
---
# For the nodes, which must find one another to become ready, for monitors, and for Sentinel clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{ include "insidb.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "insidb.selector" . }}
  ports:
    - {name: private, port: 8081, targetPort: private}
    - {name: peer, port: 8082, targetPort: peer}
    - {name: redis, port: 6380, targetPort: redis}
    - {name: sentinel, port: 26380, targetPort: sentinel}
---
# Only the nodes reach the peers' port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{ include "insidb.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "insidb.selector" . }}
  ingress:
    - ports: [{port: 8080}, {port: 6380}, {port: 26380}]
    - ports: [{port: 8081}]
      {{- with .Values.privateFrom }}
      from: {{- toYaml . | nindent 8 }}
        - podSelector:
            matchLabels: {job-name: {{ $name }}-rollout}
      {{- end }}
    - ports: [{port: 8082}]
      from:
        - podSelector:
            matchLabels: {{ include "insidb.selector" . }}
