{{- $name := include "insidb.fullname" . }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{ include "insidb.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "insidb.selector" . }}
