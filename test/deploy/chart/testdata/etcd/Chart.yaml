apiVersion: v2
name: etcd
description: Runs etcd with the names, labels and claims of Bitnami's chart
version: 1.0.0
