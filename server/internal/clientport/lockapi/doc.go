// Package lockapi implements etcd's Lock and Election services. They let
// clients use the recipes of clientv3/concurrency in languages that have no
// implementation of them.
//
// The services are a client of their own member, inside the process, and keep no
// state. The keys under a lock's or election's name say who holds the lock or
// leads. If a request is interrupted, at most a key remains, which is deleted
// with its lease.
//
// All operations run with the permissions of the caller.
package lockapi
