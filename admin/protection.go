package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster"
)

// Protection says how the ports of a member, or of all members, are protected. A port about which nothing is
// known has the zero value.
type Protection struct {
	Clients PortProtection `json:"clients,omitzero"`
	Peers   PortProtection `json:"peers,omitzero"`
}

// PortProtection says how one port is protected.
type PortProtection struct {
	Mode string `json:"mode"` // for scripts
	Text string `json:"text"` // one line for people, which also says who is admitted
}

// The values of PortProtection.Mode.
const (
	ModePlain     = "plain"      // no TLS
	ModeJoinToken = "join_token" // no TLS, but nodes need the join token
	ModeAuto      = "auto"       // TLS with a self-signed certificate
	ModeFiles     = "files"      // TLS with a certificate from files or from a source
	ModeToken     = "token"      // TLS with a certificate that the cluster has issued
	ModeMoving    = "moving"     // the member has a token or TLS, but still accepts nodes without
	ModeClosed    = "closed"     // there is no such port
	ModeMixed     = "mixed"      // the addresses or the members differ, or a member does not report its mode
)

// ProtectedNode is the part of [muster.Node] that [NodeProtection] uses.
type ProtectedNode interface {
	Authority() *muster.Authority
	MovingToTLS() bool
}

// NodeProtection reports how the node's peer port is currently protected. cfg is the node's startup configuration.
func NodeProtection(cfg muster.Config, node ProtectedNode) PortProtection {
	if !node.MovingToTLS() {
		return PeerProtection(cfg, node.Authority())
	}
	cfg.PeerTLS = muster.PeerTLS{}
	return PortProtection{ModeMoving, "moving to TLS; until all members have it: " + PeerProtection(cfg, nil).Text}
}

// PeerProtection is like [NodeProtection], but ignores a rolling switch from plain text to TLS that is in progress.
// authority is the result of [muster.Node.Authority].
func PeerProtection(cfg muster.Config, authority *muster.Authority) PortProtection {
	if authority != nil && authority.Trust().Exclusive {
		return PortProtection{ModeToken, "mutual TLS with the cluster's certificates, needs the token"}
	}
	who := "not authenticated"
	if cfg.JoinToken != "" {
		who = "needs the join token"
	}
	var p PortProtection
	switch tls := cfg.PeerTLS; {
	case tls.Auto:
		p = PortProtection{ModeAuto, "TLS with self-signed certificates, " + who}
	case tls.SystemRoots:
		p = PortProtection{ModeFiles, "TLS with certificates of a public authority, " + who}
	case tls.CertFile != "" || tls.Source != nil:
		p = PortProtection{ModeFiles, "mutual TLS with the operator's certificates"}
		if cfg.JoinToken != "" {
			p.Text += ", " + who
		}
	case cfg.JoinToken != "":
		p = PortProtection{ModeJoinToken, "plain text, " + who}
	default:
		p = PortProtection{ModePlain, "plain text, " + who}
	}
	if authority != nil {
		return PortProtection{ModeMoving, "moving to the token; until all members have it: " + p.Text}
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
			all.Mode = ModeMixed
		} else {
			all.Mode = p.Mode
		}
		parts = append(parts, strings.Join(names[p], ", ")+": "+cmp.Or(p.Text, "unknown"))
	}
	all.Text = strings.Join(parts, " | ")
	return all
}
