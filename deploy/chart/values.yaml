# docs/kubernetes.md has the steps.

# The objects are named RELEASE, or RELEASE-insidb if this chart is a dependency. Choose other names only at the installation.
nameOverride: ""
fullnameOverride: ""
# Whether to keep the names and the selector of the chart 0.6.0. Empty: if the installation has them, or may have.
legacyNames:

image:
  # Without a tag, as in registry.example/insidb.
  repository: ""
  # Empty: the chart's version.
  tag: ""
  pullPolicy: ""
  pullSecrets: []

# 3, 5 or 7. Before you lower it, remove the last nodes with `insic cluster remove`.
replicas: 3
# Whether each pod needs a machine of its own.
antiAffinity: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}

# Who may reach the private port, as the `from` of a NetworkPolicy. Include your Prometheus. Empty: everybody.
privateFrom: []

# The Secret with the entry `instance-secret`. Empty: the name of the objects.
secretName: ""

password:
  # A Secret with the entry `password`, for the tenant `default` of docs/password.md. Empty: no such tenant.
  secretName: ""
  # Its databases in the Cache, as in "all" or "0,1".
  cacheDatabases: ""
  # Whether its clients are those of Redis Cluster.
  redisCluster: false

# The nodes size their pools and caches by the limit on memory. Kubernetes reserves as much.
resources:
  requests: {cpu: 500m}
  limits: {memory: 2Gi}

# Kubernetes does not let these change after the installation.
storage:
  size: 10Gi
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt, for clients and peers. Choose at the installation whether there is one.
  # Empty: clients have no TLS, and the nodes encrypt their own traffic by the instance secret.
  secretName: ""

history:
  # As in s3://my-backups/insidb. Empty: no backups.
  bucket: ""
  # Empty for Amazon S3.
  endpoint: ""
  region: us-east-1
  window: 7d
  backupEvery: 1d
  # A Secret with the entry `credentials`, and with `identity` if there are recipients.
  secretName: ""
  # The public keys of age for which the files are encrypted.
  recipients: []

monitoring:
  # A PodMonitor and a PrometheusRule for the Prometheus Operator, and a ConfigMap with Grafana's dashboard.
  enabled: false
  # The labels by which your Prometheus selects them.
  labels: {}
  # A Secret whose entry `key` is an observer's key. Only with it does Prometheus get the metrics of single tenants.
  secretName: ""

# Each tenant has `secretName`, a Secret with the entry `key`, and the fields of docs/tenants.md. So has each alias:
#   shop: {secretName: shop, for: redis, bytes_on_disk: 2GiB, aliases: {reports: {secretName: shop-reports, read: [""]}}}
tenants: {}

# Further settings of config/insid.toml, as in {log_level: warn}.
settings: {}

rollout:
  # The Job that replaces the pods after a change, and then applies the tenants.
  enabled: true
  # It fails if a pod is not back after this time.
  wait: 10m
