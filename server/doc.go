// Package server runs a member of a muster cluster that stores keys in package kv and
// speaks the etcd v3 API. cmd/muster starts it; other programs may run it in their own
// process.
//
// One port serves gRPC and HTTP, with TLS if [Config].TLS is set:
//
//	GET  /health /livez /readyz /version    as in etcd
//	GET  /metrics                           for Prometheus
//	GET  /console                           a web page that shows the cluster and its keys
//	POST /v3/...                            the etcd v3 API as JSON, also over WebSockets
//	GET  /v1/status                         the status of this member; with ?cluster=1 of all members
//	GET  /v1/disk                           the disk usage of this member; with ?cluster=1 of all members
//	GET  /v1/why                            what this member waits for; with ?cluster=1 what all members wait for
//	GET  /v1/events                         the latest events, oldest first
//	GET  /v1/plan                           the next membership change; with ?if= under an assumption
//	GET  /v1/policy                         the settings for the membership
//	POST /v1/policy                         changes these settings
//	POST /v1/members/{id}/remove            removes a member permanently
//	POST /v1/members/{id}/promote           lets a learner vote that was announced as a learner
//	POST /v1/approve?addr={addr}            allows the node at a peer address to join
//	POST /v1/leave                          removes this member from the cluster
//	POST /v1/transfer?to={id}               transfers leadership
//	POST /v1/abandon-genesis?gone={addr}    abandons the founding of a cluster when other founders are lost
//	GET  /v1/migration                      the status of a migration from etcd
//	POST /v1/migration                      starts a migration
//	POST /v1/migration/finish               opens the cluster for writes after etcd's last one
//	POST /v1/migration/abort                stops following etcd
//	POST /v1/migration/back                 notes that `muster migrate back` has succeeded
//
// The port is open as soon as the node runs, even if the node is not in a cluster yet:
// then /v1/why tells the reason.
//
// While authentication is enabled, only root may send POST requests under /v1/. Pages of
// other web sites may never do so.
package server
