package wire

// LinkEvent is an event on the connections for messages between this node and a peer. The
// peer's connection is the one that the peer has dialled. The transport reports these
// events, and a follower uses them to recognise that its leader has crashed.
type LinkEvent int

const (
	// PeerConnected means that the peer has opened a connection. It precedes the messages
	// of that connection, and is followed by PeerHungUp or PeerTimedOut.
	PeerConnected LinkEvent = iota + 1
	// PeerHungUp means that the peer's connection was closed or reset.
	PeerHungUp
	// PeerTimedOut means that the peer's connection has ended because it was silent.
	PeerTimedOut
	// DialRefused means that no process listens at the peer's address: a new connection was
	// refused, or was closed before the greeting, as a proxy does whose target is down.
	DialRefused
	// DialAnswered means that the peer has accepted a new connection.
	DialAnswered
)
