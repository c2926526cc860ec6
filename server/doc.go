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
//	     /v1/...                            status and changes of the cluster; see package admin
//
// The port is open as soon as the node runs, even if the node is not in a cluster yet:
// then /v1/why tells the reason.
//
// While authentication is enabled, only root may send POST requests under /v1/. Pages of
// other web sites may never do so.
//
// A program that embeds the server has these counterparts of etcd's package embed:
//
//	ConfigFromFile             ConfigFromEtcdFile
//	Config.Dir                 Config.Node.DataDir, which may have etcd's data
//	v3client.New               Server.DialOptions
//	no ListenClientUrls        Config.NoClientPort
//	Config.ServiceRegister     Config.GRPCServices
//	Config.UserHandlers        Config.HTTPHandlers
//	the default registry       Config.Registerer
//	Etcd.Server                Server.Node
package server
