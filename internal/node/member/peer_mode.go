package member

// PeerMode records whether a member uses TLS with its peers. A member that starts with TLS checks the stored mode to
// learn whether its peers may still be using plain text.
type PeerMode string

// The values of PeerMode. It is empty if the member has never recorded a mode.
const (
	PlainPeers PeerMode = "plain" // the member has served in plain text, and has not reached all members with TLS since
	TLSPeers   PeerMode = "tls"   // the member refuses plain text
)

// RecordPeerMode durably records whether this member talks to its peers in plain text or only with TLS. It reports
// whether that succeeded.
func (m *Member) RecordPeerMode(mode PeerMode) bool {
	next := m.state
	next.PeerMode = mode
	return m.state.PeerMode == mode || !m.failed && m.save(next)
}
