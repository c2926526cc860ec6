apiVersion: v2
name: database
version: 1.0.0
dependencies:
  - {name: etcd, version: "*", condition: etcd.enabled}
