package server

import (
	"context"
	"fmt"
	"net/http"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/kv"
)

// confidential reports whether clients need credentials to read the store. A migration
// copies etcd's keys before its users, so the credentials for etcd count too.
func (c *Config) confidential(store *kv.Store) bool {
	if c.Auth.RootPassword != "" || store.Auth().Enabled() {
		return true
	}
	r := store.Migration()
	return r.ReadOnly() && (r.Source.User != "" || r.Source.Cert != "")
}

// peerScheme returns the scheme of the members' peer URLs.
func (c *Config) peerScheme() string {
	if p := c.Node.PeerTLS; p.CertFile != "" || p.Auto || p.Source != nil {
		return "https"
	}
	return "http"
}

// approve allows one node at a peer address to join. The request may be repeated.
func (s *Server) approve(ctx context.Context, r *http.Request) (any, error) {
	given := r.URL.Query().Get("addr")
	parsed, err := address.Parse(given)
	if err != nil || parsed.Host == "" {
		return nil, fmt.Errorf("%w: %q is not a peer address: want host:port, as `muster why` shows it", muster.ErrConfig, given)
	}
	addr := parsed.Lower().String()
	if _, err := s.node.ReadIndex(ctx); err != nil {
		return nil, fmt.Errorf("approve %s: %w", addr, err)
	}
	st := s.node.Status()
	for _, m := range st.Members {
		if m.PeerAddr == addr {
			return Done{Done: fmt.Sprintf("%s at %s is a member already", m.Name, addr), ID: m.ID}, nil
		}
	}
	done := fmt.Sprintf("the node at %s may join", addr)
	for _, a := range st.Announced {
		if a.Expects(addr) {
			return Done{Done: done, ID: a.ID}, nil
		}
	}
	a, err := s.node.Announce(ctx, []string{s.cfg.peerScheme() + "://" + addr}, false)
	if err != nil {
		return nil, fmt.Errorf("approve %s: %w", addr, err)
	}
	return Done{Done: done, ID: a.ID}, nil
}

// peerPortWarning returns a warning if members use TLS, but neither a certificate nor a
// token shows that a node belongs to the cluster. Who may join then depends on the policy,
// which is not known at startup.
func peerPortWarning(n muster.Config) string {
	const risk = ": whoever reaches the peer port can pose as a member. Use --join-token-file to prevent that"
	switch {
	case n.JoinToken != "":
	case n.PeerTLS.Auto:
		return "connections between members are encrypted, but not authenticated (--peer-auto-tls)" + risk
	case n.PeerTLS.SystemRoots:
		return "members that connect to others show no certificate, because the cluster has no authority of its own (--peer-tls-ca)" + risk
	}
	return ""
}
