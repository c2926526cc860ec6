package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
)

// Protection says how the ports of a member, or of all members, are protected. A port about which nothing is
// known has the zero value.
type Protection struct {
	Clients PortProtection `json:"clients,omitzero"`
	Peers   PortProtection `json:"peers,omitzero"`
}

// PortProtection says how one port is protected.
type PortProtection struct {
	// Mode is for scripts. Without TLS, it is "plain", or "join_token" if nodes need that token. With TLS, it says where
	// the certificate comes from: "auto" (self-signed), "files" or "token". It may also be "moving" (to TLS or to a
	// token), "closed" (no such port) or "mixed" (the addresses or the members differ, or a member doesn't respond).
	Mode string `json:"mode"`
	Text string `json:"text"` // one line for people, which also says who is admitted
}

// NodeProtection reports how the peer port of a node is protected. cfg is the node's startup configuration, and
// authority the result of [muster.Node.Authority]. movingToTLS says that the node still accepts plain text; see
// [muster.PeerTLS.Rolling].
func NodeProtection(cfg muster.Config, authority *muster.Authority, movingToTLS bool) PortProtection {
	if !movingToTLS {
		return peerProtection(cfg, authority)
	}
	cfg.PeerTLS = muster.PeerTLS{}
	return PortProtection{adminapi.ModeMoving, "moving to TLS; until all members have it: " + peerProtection(cfg, nil).Text}
}

// peerProtection is like [NodeProtection], but ignores a rolling switch from plain text to TLS that is in progress.
// authority is the result of [muster.Node.Authority].
func peerProtection(cfg muster.Config, authority *muster.Authority) PortProtection {
	if authority != nil && authority.Trust().Exclusive {
		return PortProtection{adminapi.ModeToken, "mutual TLS with the cluster's certificates, needs the token"}
	}
	who := "not authenticated"
	if cfg.JoinToken != "" {
		who = "needs the join token"
	}
	var p PortProtection
	switch tls := cfg.PeerTLS; {
	case tls.Auto:
		p = PortProtection{adminapi.ModeAuto, "TLS with self-signed certificates, " + who}
	case tls.SystemRoots:
		p = PortProtection{adminapi.ModeFiles, "TLS with certificates of a public authority, " + who}
	case tls.CertFile != "" || tls.Source != nil:
		p = PortProtection{adminapi.ModeFiles, "mutual TLS with the operator's certificates"}
		if cfg.JoinToken != "" {
			p.Text += ", " + who
		}
	case cfg.JoinToken != "":
		p = PortProtection{adminapi.ModeJoinToken, "plain text, " + who}
	default:
		p = PortProtection{adminapi.ModePlain, "plain text, " + who}
	}
	if authority != nil {
		return PortProtection{adminapi.ModeMoving, "moving to the token; until all members have it: " + p.Text}
	}
	return p
}

func (h *Handler) protection() Protection {
	if h.cfg.Protection == nil {
		return Protection{}
	}
	return h.cfg.Protection()
}

// summarize describes how one port, such as the peer port, is protected across all members. If the members differ, the
// description names them.
func summarize(members []MemberLine, port func(Protection) PortProtection) PortProtection {
	var kinds []PortProtection
	names := map[PortProtection][]string{}
	for _, m := range slices.SortedFunc(slices.Values(members), func(a, b MemberLine) int { return strings.Compare(a.Name, b.Name) }) {
		p := port(m.Protection)
		if names[p] == nil {
			kinds = append(kinds, p)
		}
		names[p] = append(names[p], m.Name)
	}
	if len(kinds) == 1 {
		return kinds[0]
	}
	var all PortProtection
	var parts []string
	for i, p := range kinds {
		if all.Mode != p.Mode && i > 0 {
			all.Mode = adminapi.ModeMixed
		} else {
			all.Mode = p.Mode
		}
		parts = append(parts, strings.Join(names[p], ", ")+": "+cmp.Or(p.Text, "unknown"))
	}
	all.Text = strings.Join(parts, " | ")
	return all
}
