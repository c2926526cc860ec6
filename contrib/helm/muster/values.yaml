# The chart installs no cluster that is open to all clients. It needs one of these:
#
#   token.enabled: true                  TLS, with certificates of the cluster; recommended
#   auth.rbac.create: true               a root password; the default in Bitnami's modes
#   tls.enabled, tls.clientAuth: true    your own certificates
#   config.allow-unauthenticated: true   no credentials, on a network that you trust

# The number of members. Change it at any time: up to five members vote, and the others
# are standbys. 0 stops the cluster and keeps its members.
replicas: 3

# The names of the objects, and who gets in by default. It can't be changed later.
#
#   mode               Service         root password  clients
#   muster             RELEASE-muster  none           the pods of this namespace
#   bitnami            RELEASE-etcd    generated      all, as with Bitnami's etcd chart
#   bitnami-namespace  RELEASE-etcd    generated      the pods of this namespace
#
# The default is the mode of the installed release, or else muster. If the values may have been
# written for Bitnami's chart, the chart asks for the mode (docs/from-etcd/helm-bitnami.md).
mode: ""

image:
  repository: ghcr.io/musterhq/muster
  tag: ""     # default: the chart's appVersion
  digest: ""  # sha256:...; has priority over the tag
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the StatefulSet and of the cluster. The default is the name of the release,
# followed by "-muster" unless it contains "muster".
fullnameOverride: ""
clusterDomain: cluster.local

# More flags of `muster serve`, without the dashes in front. For example:
#   auto-compaction-retention: 24h  # default: 1h in a new cluster; 0 keeps all history
#   quota-backend-bytes: 8589934592
config: {}

# The chart also takes the values of Bitnami's etcd chart; files/bitnami.yaml lists them.
# These turn authentication on, with a password for the user root:
#
# auth:
#   rbac:
#     create: true
#     rootPassword: ""    # default: a random one, in the Secret that has the name of the Service
#     existingSecret: ""  # your own Secret instead
#     existingSecretPasswordKey: etcd-root-password
#
# These move a running release of Bitnami's chart to muster (docs/from-etcd/helm-migration.md):
#
# migration:
#   step: follow      # and then switch
#   waitSeconds: 120  # how long the switch may stop etcd's writes
#   stopWrites: true  # --stop-writes of `muster migrate finish`; required for an etcd before 3.5.36 with a password

# The volume of each member. Kubernetes refuses to change these values later.
persistence:
  size: 8Gi
  storageClass: ""  # default: the default class

# Backups that the cluster takes and verifies itself. Removing these values doesn't switch
# them off; `muster backup off` does.
backup:
  to: ""              # s3://BUCKET/PREFIX, or a directory such as /var/backups/muster
  every: ""           # the time between two full backups; default: 1h
  keep: ""            # default: 24h,7d,4w
  grace: ""           # the running time for which an expired file stays; default: 24h
  maxLoss: ""         # the longest time until a change is on the target, or off; default: 10s
  maxPendingBytes: 0  # the changes that may wait for the target, such as 512MiB; default: 1GiB
  encryptTo: []       # public keys of age; only [none] ends encryption
  # The only targets that the members use, whatever `muster backup set` says: directories,
  # s3://BUCKET/PREFIX or https://HOST:PORT/BUCKET/PREFIX; or [none]. Default: backup.to. If that
  # was never set: any directory, and any bucket on the members' own S3 server.
  allow: []
  # Restore the newest backups after all volumes were lost. It needs fullnameOverride, and the
  # first installation needs `muster backup start-empty`.
  autoRestore: false
  identitySecret: ""  # for autoRestore: a Secret whose key "backup.key" holds the private key
  # For a directory: a PersistentVolumeClaim with the access mode ReadWriteMany. All pods mount
  # it at backup.to.
  existingClaim: ""
  s3:
    endpoint: ""  # default: AWS
    region: ""
    # true puts the bucket in the path of requests, false in the host name. Default: the host name
    # for AWS, Google and Alibaba, otherwise the path.
    pathStyle: null
    sse: ""       # server-side encryption: AES256 or aws:kms; only none ends it
    sseKeyId: ""  # the key for aws:kms
    # A Secret with the keys AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and, if needed,
    # AWS_SESSION_TOKEN. A pod reads it when it starts.
    existingSecret: ""
    # A Secret or a ConfigMap with the certificate of a private authority, under the key caKey.
    caSecret: ""
    caConfigMap: ""
    caKey: ca.crt

resources:
  requests:
    cpu: 100m
    memory: 256Mi

service:
  type: ClusterIP
  annotations: {}

token:
  # Use TLS on both ports, with certificates that the cluster issues and renews itself. Clients
  # then need a certificate or a password. This can't be turned off again. The certificates name
  # the Services and the pods; config.tls-names adds other names.
  enabled: false
  # A Secret whose key "token" holds the output of `muster token new`. By default the first pod
  # creates a token, and stores it under the key "cluster-token" of the Secret NAME-cluster.
  existingSecret: ""
  # To move the clients of a running release: keep port 2379 in plain text and open to all,
  # and serve TLS on another port, such as 2479.
  plainClients: false
  extraPort: 0

joinToken:
  # A Secret with the key "token". By default the first pod creates a random join token.
  # It has no effect once all members run with token.enabled.
  existingSecret: ""

tls:
  # Use TLS for clients and between members. cert-manager issues the certificates for
  # which no Secret is named below. With token.enabled, these certificates serve the clients,
  # and the members use the cluster's own.
  enabled: false
  # Accept only clients with a certificate of the authority that signs the server's.
  clientAuth: false
  # Your own Secrets, each with the keys tls.crt, tls.key and ca.crt.
  serverSecret: ""
  peerSecret: ""
  certManager:
    # The issuer of the certificate that clients see, such as {kind: ClusterIssuer, name: corp}.
    # It must provide ca.crt. By default the chart creates an authority.
    issuerRef: {}
    duration: 2160h
    extraDNSNames: []

zones:
  # The label of Kubernetes nodes that names their zone. Pods and votes are spread over
  # the zones. "" turns that off.
  label: topology.kubernetes.io/zone
  # Read the label from the node, which needs a ClusterRole. Otherwise it is read from the
  # pod, to which Kubernetes 1.35 and later copy topology.kubernetes.io/zone.
  readNode: true

# Whether pods must run on different nodes: required, preferred or none.
antiAffinity: preferred
affinity: {}                   # a podAntiAffinity here replaces antiAffinity
topologySpreadConstraints: []  # replaces the spreading over zones
nodeSelector: {}
tolerations: []
priorityClassName: ""

podDisruptionBudget:
  enabled: true

networkPolicy:
  enabled: true
  # Who may reach the client port and the metrics port, as the "from" of a NetworkPolicy.
  # An empty list allows everybody. Only members may reach the peer port.
  clientsFrom: auto  # depends on mode; [{podSelector: {}}] is the pods of this namespace
  metricsFrom: []

monitoring:
  # The Prometheus job. The dashboard needs "muster" in it. Default: muster/NAMESPACE/NAME.
  job: ""
  interval: 15s
  # Labels by which the Prometheus Operator selects monitors and rules.
  labels: {}
  podMonitor:
    enabled: false
  serviceMonitor:
    enabled: false
  prometheusRule:
    enabled: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"

podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# These satisfy the "restricted" Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
