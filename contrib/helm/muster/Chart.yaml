apiVersion: v2
name: muster
description: A replicated key-value store that speaks the etcd v3 API and manages its own members
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
home: https://github.com/musterhq/muster
keywords: [etcd, raft, key-value]
