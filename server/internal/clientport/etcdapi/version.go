package etcdapi

import "go.etcd.io/etcd/api/v3/version"

// Versions is the response to GET /version.
type Versions struct {
	version.Versions
	Muster string `json:"muster"`
}
