// Package etcd is empty. Its module tests muster's compatibility with etcd, using etcd's
// real server, clients and tools. The module is separate so that muster does not depend on
// those programs.
//
//   - differential: compares the responses of etcd and muster to random requests.
//   - clients: tests the libraries and recipes built on etcd's client.
//   - comparison: compares what clients see during faults, also with muster's last release.
//   - ctl: compares the output of etcdctl commands.
//   - flags: checks the flags that etcd's help lists.
//   - migration: moves data between etcd and muster, by snapshot and live.
//   - monitoring: compares metrics and health routes.
//   - procedures: runs the procedures of operators on etcd and on muster.
//   - robustness: kills members and checks the histories with etcd's validators.
//   - startup: measures the start of an embedded server.
//
// Two directories are modules of their own: kubernetes runs the tests of Kubernetes'
// storage layer and envtest, and apiserver runs a real kube-apiserver.
package etcd
