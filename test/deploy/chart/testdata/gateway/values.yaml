# A parent chart that uses its subchart as APISIX does.
global:
  imagePullSecrets: []
etcd:
  enabled: true
  replicaCount: 3
  image: {registry: docker.io, repository: bitnamilegacy/etcd, tag: latest}
  service: {port: 2379}
  prefix: /gateway
  timeout: 30
  autoCompactionMode: periodic
  autoCompactionRetention: 1h
  containerSecurityContext: {enabled: false}
  auth:
    rbac: {create: false, rootPassword: ""}
    tls: {enabled: false, existingSecret: "", certFilename: "", certKeyFilename: "", verify: true, sni: ""}
