// Package ctl runs a script of etcdctl commands against etcd and against muster, and
// compares the output and the exit codes. etcdctl is built from its Go module.
package ctl
