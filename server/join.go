package server

import (
	"math"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// confidential reports whether clients need credentials to read the store.
//
// It also returns true during a migration from an etcd that needs credentials. etcd's keys arrive before the users that
// protect them, and any node that joins could decrypt the stored credentials for etcd.
func (c *Config) confidential(store *kv.Store) bool {
	if c.Auth.RootPassword != "" || store.AuthOutlook(math.MaxUint64).Common.Enabled() {
		return true
	}
	return store.Migration().Source.Authenticates()
}

// peerScheme returns the scheme of the members' peer URLs.
func (c *Config) peerScheme() string { return takeover.PeerScheme(&c.Node) }

// peerPortWarning returns a warning if members use TLS, but neither a certificate nor a token proves that a peer
// belongs to the cluster. The warning doesn't say who may join, because that depends on the cluster's policy, which is
// not known at startup.
func peerPortWarning(n muster.Config) string {
	const risk = ": whoever reaches the peer port can pose as a member. Use {--join-token-file} to prevent that"
	switch {
	case n.JoinToken != "", n.Token != "":
	case n.PeerTLS.Auto:
		return wording.Expand("connections between members are encrypted, but not authenticated ({--peer-auto-tls})" + risk)
	case n.PeerTLS.SystemRoots:
		return wording.Expand("members that connect to others show no certificate, because the cluster has " +
			"no authority of its own ({--peer-tls-ca})" + risk)
	}
	return ""
}
