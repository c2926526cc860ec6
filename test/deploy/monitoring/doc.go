// Package monitoring tests the files in contrib/monitoring, and the metrics that etcd's
// dashboard and alerts need, with a real Prometheus. The tests have the build tag deploy,
// and need prometheus and promtool on the PATH.
package monitoring
