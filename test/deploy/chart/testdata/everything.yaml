# Values that turn on the optional parts of the chart.
mode: muster
replicas: 0
image: {digest: "sha256:0000000000000000000000000000000000000000000000000000000000000000"}
imagePullSecrets: [{name: registry}]
config:
  quota-backend-bytes: 8589934592
  cors: ["https://a.example", "https://b.example"]
  zone: 'a: "b" #$(POD_NAME)'
persistence: {size: 20Gi, storageClass: fast}
backup:
  to: s3://bucket/prefix
  maxLoss: 5s
  s3: {endpoint: "https://s3.example", pathStyle: true, existingSecret: s3, caConfigMap: roots}
service: {type: LoadBalancer, annotations: {example.org/internal: "true"}}
joinToken: {existingSecret: token}
tls:
  enabled: true
  clientAuth: true
  certManager: {issuerRef: {kind: ClusterIssuer, name: corp}, extraDNSNames: ["*.example.org"]}
zones: {readNode: false}
antiAffinity: required
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]
topologySpreadConstraints: [{topologyKey: rack, maxSkew: 1, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]
nodeSelector: {disk: ssd}
tolerations: [{key: storage, operator: Exists}]
priorityClassName: high
networkPolicy: {clientsFrom: [], metricsFrom: [{namespaceSelector: {}}]}
monitoring:
  labels: {release: prometheus}
  podMonitor: {enabled: true}
  prometheusRule: {enabled: true}
  dashboard: {enabled: true}
podLabels: {team: "1"}
podAnnotations: {note: "a: b"}
extraEnv: [{name: GOMEMLIMIT, value: 2GiB}]
extraVolumes: [{name: tmp, emptyDir: {}}]
extraVolumeMounts: [{name: tmp, mountPath: /tmp}]
persistentVolumeClaimRetentionPolicy: {enabled: true, whenDeleted: Delete}
