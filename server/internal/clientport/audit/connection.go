package audit

import (
	"crypto/tls"
	"errors"
	"net"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// HandshakeFailed records that this member has refused the TLS handshake of the client at addr.
func (l *Log) HandshakeFailed(addr net.Addr, err error) {
	if l == nil {
		return
	}
	e := entry{sender: newSender("tls", addr.String(), nil), action: "Handshake", class: route.Routine, result: unauthenticated, err: err.Error()}
	l.record(e, func(r *recordBuilder) {
		if refused, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(refused.UnverifiedCertificates) > 0 {
			r.text("target_user", refused.UnverifiedCertificates[0].Subject.CommonName)
		}
	})
}

// NodeEvent records the events about connection attempts on the peer port, and about copies of the data sent through
// that port. It ignores all other events.
func (l *Log) NodeEvent(e event.Event) {
	if l == nil {
		return
	}
	switch e := e.(type) {
	case event.PeerRefused:
		if res, ok := credentialRefusals[e.Code]; ok && !e.ByPeer {
			refusal := entry{sender: newSender("peer", e.Addr, nil), action: "PeerConnect", class: route.Routine, result: res, err: e.Reason}
			l.record(refusal, func(r *recordBuilder) { r.id("member", uint64(e.Peer)) })
		}
	case event.MemberAdded:
		added := entry{sender: newSender("peer", e.Member.PeerAddr, nil), action: "MemberJoined", class: route.Change, result: succeeded}
		l.record(added, func(r *recordBuilder) {
			r.id("member", uint64(e.Member.ID))
			r.text("name", e.Member.Name)
		})
	}
}

// credentialRefusals maps each credential-related [event.PeerRefused] code to its result in the audit log.
var credentialRefusals = map[string]result{
	"token":                          unauthenticated, // the join token
	reasoncode.TLSToken:              unauthenticated,
	reasoncode.TLSCertificateExpired: unauthenticated,
	reasoncode.TLSNotYetValid:        unauthenticated,
	reasoncode.TLSUnknownAuthority:   unauthenticated,
	reasoncode.TLSCertificateRefused: unauthenticated,
	reasoncode.NotApproved:           denied,
}
