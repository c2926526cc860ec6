# What the chart does with each value of Bitnami's etcd chart (versions 6 to 12), and with the
# values that APISIX and Milvus keep beside them. See docs/from-etcd/helm-bitnami.md.
#
#   used                has the same meaning as in Bitnami's chart
#   sets PATH           is another name for the value PATH of values.yaml
#   ignored             is accepted with everything below it, and has no effect
#   [ADVICE, VALUE...]  is an error unless it is empty or one of the listed defaults
#
# The values that both charts have, such as resources and tolerations, are in values.yaml.
# Bitnami's modes ignore all other values, as Bitnami's chart does, unless they look misspelled.
values:
  migration: {step: used, waitSeconds: used, stopWrites: used}  # muster's own; see values.yaml

  # Parent charts read these.
  name: ignored
  prefix: ignored
  timeout: ignored
  host: ignored
  defaultPort: ignored
  user: ignored
  password: ignored
  existingSecret: ignored
  existingSecretUserKey: ignored
  existingSecretPasswordKey: ignored

  nameOverride: used
  namespaceOverride: [install the release in that namespace]
  kubeVersion: ignored
  common: ignored
  commonLabels: used
  commonAnnotations: [use podAnnotations and service.annotations]
  extraDeploy: [put these objects into the parent chart]
  replicaCount: sets replicas
  image: {registry: used, pullSecrets: used, debug: ignored}

  usePasswordFiles: ignored
  auth:
    rbac:
      create: used
      enabled: used
      rootPassword: used
      existingSecret: used
      existingSecretPasswordKey: used
      allowNoneAuthentication: used
      user: ignored      # APISIX's
      password: ignored  # APISIX's
    tls:  # APISIX's settings as a client
      enabled: used
      existingSecret: ignored
      certFilename: ignored
      certKeyFilename: ignored
      verify: ignored
      sni: ignored
    token:  # all members accept muster's simple login tokens
      enabled: ignored
      type: ignored
      signMethod: ignored
      ttl: ignored
      privateKey: {filename: ignored, existingSecret: [use config.auth-token and extraVolumes]}
    client: &tls
      secureTransport: [use tls.enabled or token.enabled]
      useAutoTLS: [use tls.enabled or token.enabled]
      enableAuthentication: [use tls.clientAuth]
      existingSecret: [use tls.serverSecret and tls.peerSecret]
      certFilename: ignored
      certKeyFilename: ignored
      caFilename: ignored
    peer: *tls
  client: *tls  # Mayastor's
  peer: *tls    # Mayastor's
  statefulset: {replicaCount: [use replicaCount]}  # before version 6

  autoCompactionMode: sets config.auto-compaction-mode
  autoCompactionRetention: sets config.auto-compaction-retention
  logLevel: sets config.log-level
  maxProcs: used
  extraEnvVars: used  # see variables below
  extraEnvVarsCM: [use extraEnvVars or config]
  extraEnvVarsSecret: [use extraEnvVars or config]
  configuration: [use config]
  existingConfigmap: [use config]
  command: [use config]
  args: [use config]
  diagnosticMode: {enabled: [use kubectl debug], command: ignored, args: ignored}

  # muster manages its members by itself.
  initialClusterState: ignored
  initialClusterToken: ignored
  removeMemberOnContainerTermination: ignored
  preUpgradeJob: ignored
  podManagementPolicy: ignored
  terminationGracePeriodSeconds: ignored
  updateStrategy:
    type: [patch the StatefulSet, RollingUpdate]
    rollingUpdate: [patch the StatefulSet]

  livenessProbe: &probe
    enabled: ignored
    initialDelaySeconds: ignored
    periodSeconds: ignored
    timeoutSeconds: ignored
    successThreshold: ignored
    failureThreshold: ignored
  readinessProbe: *probe
  startupProbe: *probe
  customLivenessProbe: [muster has its own probes]
  customReadinessProbe: [muster has its own probes]
  customStartupProbe: [muster has its own probes]
  lifecycleHooks: [muster has its own hook]

  containerSecurityContext: used
  resourcesPreset: [use resources, micro, none]
  podAntiAffinityPreset: used
  podAffinityPreset: [use affinity]
  nodeAffinityPreset: {type: [use affinity], key: ignored, values: ignored}
  hostAliases: used
  schedulerName: used
  runtimeClassName: used
  shareProcessNamespace: used
  initContainers: [the pods have one container]
  sidecars: [the pods have one container]
  automountServiceAccountToken: ignored  # the pods need their token
  serviceAccount:
    create: ignored
    automountServiceAccountToken: ignored
    name: [the pods need the chart's own account]
    annotations: [annotate the ServiceAccount with kubectl]
    labels: [use commonLabels]
  pdb:
    create: sets podDisruptionBudget.enabled
    minAvailable: [the budget allows one unavailable pod, 51%, 1]
    maxUnavailable: [the budget allows one unavailable pod, 1]

  containerPorts:
    client: &client [the port is fixed, 2379]
    peer: &peer [the port is fixed, 2380]
    metrics: &metrics [metrics are on port 2381, 9090]
  service:
    enabled: [the Service is always created, true]
    port: *client
    peerPort: *peer
    ports: {client: *client, peer: *peer, metrics: *metrics}
    nodePorts:
      client: used
      clientPort: used
      peer: ignored  # only members use the peer port
      peerPort: ignored
      metrics: &clientOnly [the Service has only the client port]
    extraPorts: *clientOnly
    clientPortNameOverride: used
    peerPortNameOverride: ignored
    metricsPortNameOverride: ignored
    clusterIP: used
    externalIPs: used
    externalTrafficPolicy: used
    loadBalancerClass: used
    loadBalancerIP: used
    loadBalancerSourceRanges: used
    sessionAffinity: used
    sessionAffinityConfig: used
    headless: {annotations: used}
  networkPolicy:
    allowExternal: used
    allowExternalEgress: [write your own NetworkPolicy for egress, true]
    extraEgress: [write your own NetworkPolicy for egress]
    extraIngress: [use networkPolicy.clientsFrom]
    ingressNSMatchLabels: [use networkPolicy.clientsFrom]
    ingressNSPodMatchLabels: [use networkPolicy.clientsFrom]

  persistence:
    enabled: [each member needs a volume, true]
    accessMode: ignored  # Milvus sets it, but Bitnami's chart doesn't read it
    accessModes: [the claims are ReadWriteOnce, [ReadWriteOnce]]
    annotations: used
    labels: used
    selector: used
  persistentVolumeClaimRetentionPolicy:
    enabled: used
    whenScaled: used  # only Retain
    whenDeleted: used
  extraVolumeClaimTemplates: [use extraVolumes]
  volumePermissions:
    enabled: used
    image: used  # has no default
    resources: used
    resourcesPreset: ignored

  metrics:
    enabled: used
    useSeparateEndpoint: ignored
    podAnnotations: used
    podMonitor:
      enabled: used
      additionalLabels: used
      interval: used
      namespace: ignored  # the monitor is in the release's namespace
      scrapeTimeout: ignored
      scheme: ignored
      tlsConfig: ignored
      relabelings: [write your own PodMonitor]
    prometheusRule:
      enabled: [use monitoring.prometheusRule.enabled]
      namespace: ignored
      additionalLabels: ignored
      rules: ignored

  startFromSnapshot:
    enabled: ["see docs/operate/deployment/helm.md#lost-volumes for restoring a snapshot"]
    existingClaim: ignored
    snapshotFilename: ignored
  disasterRecovery: {enabled: [use backup.to], cronjob: ignored, pvc: ignored}
  defrag: {enabled: ignored, cronjob: ignored}  # muster frees space by itself

# etcd's variables in extraEnvVars. "flag" sets muster's flag of the same name, and so do
# "seconds" and "milliseconds". ETCD_EXPERIMENTAL_X counts as ETCD_X. Any other variable that begins
# with ETCD_ is an error.
variables:
  ETCD_AUTO_COMPACTION_MODE: flag
  ETCD_AUTO_COMPACTION_RETENTION: flag
  ETCD_BCRYPT_COST: flag
  ETCD_CORRUPT_CHECK_TIME: flag
  ETCD_CORS: flag
  ETCD_ENABLE_GRPC_GATEWAY: flag
  ETCD_ENABLE_PPROF: flag
  ETCD_GRPC_KEEPALIVE_INTERVAL: flag
  ETCD_GRPC_KEEPALIVE_MIN_TIME: flag
  ETCD_GRPC_KEEPALIVE_TIMEOUT: flag
  ETCD_HOST_WHITELIST: flag
  ETCD_INITIAL_CORRUPT_CHECK: flag
  ETCD_LOG_LEVEL: flag
  ETCD_MAX_CONCURRENT_STREAMS: flag
  ETCD_MAX_REQUEST_BYTES: flag
  ETCD_MAX_TXN_OPS: flag
  ETCD_METRICS: flag
  ETCD_QUOTA_BACKEND_BYTES: flag
  ETCD_WARNING_UNARY_REQUEST_DURATION: flag
  ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL: flag
  ETCD_AUTH_TOKEN_TTL: seconds
  ETCD_ELECTION_TIMEOUT: milliseconds
  ETCD_HEARTBEAT_INTERVAL: milliseconds
  ETCD_BACKEND_BATCH_INTERVAL: ignored
  ETCD_BACKEND_BATCH_LIMIT: ignored
  ETCD_BACKEND_BBOLT_FREELIST_TYPE: ignored
  ETCD_BOOTSTRAP_DEFRAG_THRESHOLD_MEGABYTES: ignored
  ETCD_COMPACTION_BATCH_LIMIT: ignored
  ETCD_COMPACTION_SLEEP_INTERVAL: ignored
  ETCD_COMPACT_HASH_CHECK_ENABLED: ignored
  ETCD_COMPACT_HASH_CHECK_TIME: ignored
  ETCD_DISABLE_PRESTOP: ignored
  ETCD_DISABLE_STORE_MEMBER_ID: ignored
  ETCD_INITIAL_CLUSTER_STATE: ignored
  ETCD_INITIAL_CLUSTER_TOKEN: ignored
  ETCD_INITIAL_ELECTION_TICK_ADVANCE: ignored
  ETCD_LOGGER: ignored
  ETCD_MAX_SNAPSHOTS: ignored
  ETCD_MAX_WALS: ignored
  ETCD_PRE_VOTE: ignored
  ETCD_SNAPSHOT_CATCHUP_ENTRIES: ignored
  ETCD_SNAPSHOT_COUNT: ignored
  ETCD_STRICT_RECONFIG_CHECK: ignored
  ETCD_UNSAFE_NO_FSYNC: ignored
  ETCD_WARNING_APPLY_DURATION: ignored
