# docs/guides/kubernetes.md has examples. The values name Secrets, and never hold a secret.

# With false the chart renders nothing. A parent chart can name this value as its `condition`.
enabled: true

# The NAME with which the names of all objects begin. It may be a template, such as
# "{{ .Release.Name }}-store". Another name is another, empty cluster. Default: the release's name.
fullnameOverride: ""

image:
  # No image is published: build packaging/Dockerfile, and push it to your registry.
  repository: nodesync
  # Default: the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never. Default: Kubernetes chooses by the tag.
  pullPolicy: ""
  # Names of Secrets.
  pullSecrets: []

# Raft groups (shards). Their StatefulSets are NAME, NAME-b, NAME-c and so on.
groups: 1
# Voting members of each group: 3, 5, 7 or 9.
members: 3

slots:
  # Balance the slots after an installation or upgrade that finds a group without any.
  balance: true
  # Bytes per second for moving slots, such as 10mb. Default: no limit.
  rate: ""

# With "required", a pod waits unless its group is spread evenly over at least three machines or
# zones. With "preferred", the scheduler spreads the pods as far as it can.
spread:
  machines: required
  zones: preferred
  # Refuse fewer members unless the remaining ones are known to be spread evenly over the zones.
  checkShrink: true

auth:
  # A Secret with the key "password". Default: NAME.
  secret: ""
  # The key of the peer secret in that Secret. Default: peers use the password.
  peerSecretKey: ""

tls:
  # disabled; accept (TLS beside plaintext); prefer (nodes also call each other by TLS); only.
  # A running cluster takes one step with each upgrade.
  mode: disabled
  # A Secret with tls.crt, tls.key and ca.crt. Default: NAME-tls.
  secret: ""
  # Lets cert-manager write that Secret, such as { name: my-ca, kind: ClusterIssuer }.
  issuerRef: {}
  # Further DNS names for cert-manager's certificate.
  extraNames: []

storage:
  # The volume of each member. Kubernetes refuses to change these two in a StatefulSet.
  size: 10Gi
  className: ""
  # An existing ReadWriteMany claim for archives and backups. All members mount it at /shared.
  sharedClaim: ""

s3:
  # A Secret with variables such as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION.
  secret: ""

archive:
  # s3://BUCKET/PREFIX, /shared, or an existing directory below /shared.
  location: ""

# The first state of a new cluster: a backup or an archive, in S3 or below /shared.
restore:
  backup: ""
  archive: ""
  # The flags --at (RFC 3339), --before and --from-cluster of `nodesync restore`.
  at: ""
  before: ""
  fromCluster: ""
  # For an encrypted one: a Secret whose key "secret.key" holds the secret keys of age. Only the
  # container that restores mounts it.
  secret: ""

# Objects for the Prometheus Operator and for Grafana's sidecar.
metrics:
  # A Secret with "username" and "password" of a user that may call INFO. It adds a PodMonitor.
  secret: ""
  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
  labels: {}
  # --set-file metrics.rules=contrib/prometheus-alerts.yml
  rules: ""
  # --set-file metrics.dashboard=contrib/grafana-dashboard.json
  dashboard: ""

disruptionBudget:
  # For each group. It must leave a majority.
  maxUnavailable: 1

# Further flags of each node, such as { archive-keep: 30d, notify-keyspace-events: Ex }.
settings: {}

# The node takes its bounds from the memory limit: see "Memory" in docs/guides/sizing.md.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }

# The time that a starting node gets to read its data.
startupSeconds: 600

# These have their usual meaning for the pods of the members.
serviceAccountName: ""
priorityClassName: ""
podAnnotations: {}
podLabels: {}
extraEnv: []
# It adds to the rules of `spread`. The pods of the chart's Jobs get only its nodeAffinity.
affinity: {}

# Labels of the chart's Jobs and of their pods.
jobLabels: {}

# These also hold for the pods of the chart's Jobs.
nodeSelector: {}
tolerations: []
extraVolumes: []
extraVolumeMounts: []
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
