# docs/run/kubernetes.md explains these values. values.schema.json says what each one accepts.

image:
  repository: localhost/skua
  # Empty means the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# single, master-slave, raft or controller. It cannot change after the installation.
mode: raft
# The number of broker names: broker-a, broker-b and so on. More groups take more messages.
groups: 1
# The brokers of each group. Each has a copy of the group's messages. The mode single has one.
members: 3
clusterName: DefaultCluster
clusterDomain: cluster.local

broker:
  # Keys of broker.conf, for example flushDiskType: SYNC_FLUSH.
  config: {}
  # Only for the mode master-slave: ASYNC_MASTER or SYNC_MASTER.
  masterRole: ASYNC_MASTER
  # Each key of this Secret becomes a variable of the brokers, for example AWS_ACCESS_KEY_ID.
  envSecretName: ""
  # Gives the brokers a service account of their own, for the pod identity of a cloud.
  # Annotations also create it.
  serviceAccount: { create: false, annotations: {} }
  storage: { size: 100Gi, className: "" }
  # Skua sizes its buffers by the limit of memory. The page cache counts towards that limit.
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 2Gi }

# The number cannot change after the installation.
nameServer:
  replicas: 2
  config: {}
  storage: { size: 1Gi, className: "" }
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 1Gi }

# Only for the mode controller. The number cannot change after the installation.
controller:
  replicas: 3
  config: {}
  storage: { size: 1Gi, className: "" }
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 512Mi }

# Proxies serve gRPC clients. Without them these clients connect to the brokers, and see only one group.
proxy:
  enabled: true
  replicas: 2
  # Keys of rmq-proxy.json.
  config: {}
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 1Gi }

# HAProxy on each node, so that remoting clients follow a new leader in 2 or 3 s instead of 30 s.
# These clients use the Service NAME-namesrv-balanced. Only for the mode raft.
balancer:
  enabled: false
  image: haproxy:3.0-alpine
  # On each node.
  maxConnections: 4000
  resources:
    requests: { cpu: 10m, memory: 32Mi }
    limits: { memory: 256Mi }

# Without auth.secretName, everybody who reaches the console can change the cluster.
console:
  enabled: false
  # Further names under which browsers reach it, for example that of an Ingress.
  hosts: []
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 512Mi }

# For clients outside of Kubernetes.
external:
  # None, NodePort or LoadBalancer.
  type: None
  # NodePort: the name or address that clients dial. Empty means the address of each broker's node.
  host: ""
  # NodePort: the first port. Two installations need ranges that do not overlap.
  firstPort: 30900
  # Of the external Services, for example to choose the kind of load balancer.
  annotations: {}

auth:
  # Switches access control on. The Secret has the keys adminPassword, brokerPassword and clusterKeys.
  secretName: ""

tls:
  # Encrypts the traffic between all servers. The Secret has the keys tls.crt, tls.key and ca.crt.
  secretName: ""
  # The name in that certificate. Servers and tools accept only certificates with this name.
  serverName: skua
  # Clients may connect without TLS if this is permissive, but not if it is enforcing.
  mode: enforcing

# Entries as in the file of `skua apply`. Each installation and upgrade applies them, and deletes nothing.
topics: []
consumerGroups: []
# Each user also has passwordSecret: { name: NAME, key: KEY }.
users: []

scaling:
  # How long an upgrade waits for the drain of a group. Give helm a longer --timeout.
  maxWait: 4m
  # Messages that may stay behind in a removed group, as in `skua cluster drain --leave`.
  leave: []

monitoring:
  # These two need the Prometheus Operator. Pods always have the annotations prometheus.io/*.
  podMonitor: false
  alerts: false
  # The labels by which your Prometheus selects them.
  labels: {}

scheduling:
  # The pods of each group are spread over these labels of nodes. DoNotSchedule makes that a must.
  spread:
    kubernetes.io/hostname: ScheduleAnyway
    topology.kubernetes.io/zone: ScheduleAnyway
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Lets Kubernetes evict only one pod of each group at a time.
disruptionBudgets: true

podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 3000
  runAsGroup: 3000
  fsGroup: 3000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
