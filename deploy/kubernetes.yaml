# Three nodes, rendered by deploy/manifest.sh. Set the image, and create the secret first: see docs/kubernetes.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: insidb
  labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
spec:
  replicas: 3
  serviceName: insidb-peers
  # No node is ready without a majority, so none may wait for another one's readiness.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update deletes a pod even while another one is down. A rollout evicts them instead.
  # The null clears what Kubernetes has filled in if the StatefulSet had rolling updates before.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: "insidb"}
  template:
    metadata:
      labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
    spec:
      automountServiceAccountToken: false
      # The services' variables would begin with INSIDB_, as settings do.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # More than drain_ms and shutdown_timeout_ms together.
      terminationGracePeriodSeconds: 30
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: "insidb"}
      containers:
        - name: insid
          image: registry.example/insidb:0.7.0
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: INSIDB_INSTANCE_SECRET
              valueFrom:
                secretKeyRef: {name: insidb, key: instance-secret}
            - name: INSIDB_PEER_ADDRESS
              value: 0.0.0.0:8082
            - name: INSIDB_PEER_ADVERTISE
              value: $(POD_NAME).insidb-peers:8082
            - name: INSIDB_JOIN
              value: insidb-0.insidb-peers:8082,insidb-1.insidb-peers:8082,insidb-2.insidb-peers:8082
            - name: INSIDB_FOUNDER
              value: insidb-0.insidb-peers:8082
            - name: INSIDB_RESP_ADDRESS
              value: 0.0.0.0:6380
            - name: INSIDB_SENTINEL_ADDRESS
              value: 0.0.0.0:26380
            # Sentinels tell clients these names, which resolve in every namespace.
            - name: INSIDB_RESP_ADVERTISE
              value: $(POD_NAME).insidb-peers.$(POD_NAMESPACE).svc:6380
            - name: INSIDB_SENTINEL_ADVERTISE
              value: $(POD_NAME).insidb-peers.$(POD_NAMESPACE).svc:26380
            - name: INSIDB_DRAIN_MS
              value: "5000"
          ports:
            - {name: public, containerPort: 8080}
            - {name: private, containerPort: 8081}
            - {name: peer, containerPort: 8082}
            - {name: redis, containerPort: 6380}
            - {name: sentinel, containerPort: 26380}
          # A node has an hour to re-apply its log or to join. The public probes ignore permitted_ips.
          startupProbe:
            httpGet: {path: /livez, port: public}
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: {path: /livez, port: public}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: public}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests:
              cpu: 500m
              memory: 2Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/insidb}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# Only the nodes reach the peers' port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: insidb
  labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: "insidb"}
  ingress:
    - ports: [{port: 8080}, {port: 6380}, {port: 26380}]
    - ports: [{port: 8081}]
    - ports: [{port: 8082}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: "insidb"}
---
# For tenants: the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: insidb
  labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
spec:
  selector: {app.kubernetes.io/name: "insidb"}
  ports:
    - {name: public, port: 8080, targetPort: public}
    - {name: redis, port: 6380, targetPort: redis}
---
# For the nodes, which must find one another to become ready, for monitors, and for Sentinel clients.
apiVersion: v1
kind: Service
metadata:
  name: insidb-peers
  labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: "insidb"}
  ports:
    - {name: private, port: 8081, targetPort: private}
    - {name: peer, port: 8082, targetPort: peer}
    - {name: redis, port: 6380, targetPort: redis}
    - {name: sentinel, port: 26380, targetPort: sentinel}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: insidb
  labels: {app.kubernetes.io/name: "insidb", app.kubernetes.io/instance: "insidb"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: "insidb"}
