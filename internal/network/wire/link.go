package wire

// LinkEvent is a change in the state of the two connections that carry Raft messages between this node and a peer. The
// Peer events concern the incoming connection, and the Dial events the outgoing one. A follower uses them to detect
// that its leader has crashed.
type LinkEvent int

const (
	// PeerConnected means that the peer has opened a connection. It precedes the messages
	// of that connection, and is followed by PeerHungUp or PeerTimedOut.
	PeerConnected LinkEvent = iota + 1
	// PeerHungUp means that the peer's connection was closed or reset.
	PeerHungUp
	// PeerTimedOut means that the peer's connection has ended because it was silent.
	PeerTimedOut
	// DialRefused means that no process listens at the peer's address. A new connection was either refused, or closed
	// before the handshake, which is what a proxy does when its backend is down.
	DialRefused
	// DialAnswered means that the peer has accepted a new connection.
	DialAnswered
)
