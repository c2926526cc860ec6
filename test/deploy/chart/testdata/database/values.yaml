# A parent chart that uses its subchart as Milvus does.
etcd:
  enabled: true
  name: etcd
  replicaCount: 3
  image: {repository: milvusdb/etcd, tag: 3.5.25-r1, pullPolicy: IfNotPresent}
  service: {type: ClusterIP, port: 2379, peerPort: 2380}
  persistence: {enabled: true, storageClass: null, accessMode: ReadWriteOnce, size: 10Gi}
  pdb: {create: false}
  auth:
    rbac: {enabled: false, create: false}
    token: {enabled: false}
  livenessProbe: {enabled: true, timeoutSeconds: 10}
  readinessProbe: {enabled: true, periodSeconds: 20, timeoutSeconds: 10}
  autoCompactionMode: revision
  autoCompactionRetention: "1000"
  extraEnvVars:
    - {name: ETCD_QUOTA_BACKEND_BYTES, value: "4294967296"}
    - {name: ETCD_HEARTBEAT_INTERVAL, value: "500"}
    - {name: ETCD_ELECTION_TIMEOUT, value: "2500"}
