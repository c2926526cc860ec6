package formation

import (
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Effects holds the work that the caller of a [Formation] must do, such as saving state and sending messages.
type Effects struct {
	// Save is the state to write to disk, or nil. It must be durable before the other effects are carried out, and
	// before a handshake reports the new stage to a peer. If the write fails, the node must stop.
	Save *Durable
	// Calls holds requests to send concurrently. The caller passes each result to HandleResponse or HandleFailure.
	Calls []Call
	// Replies holds the responses to requests given to HandleRequest, in any
	// order.
	Replies []Reply
	Events  []event.Event
	// Done means that the node is now a member. Save is always set with it. Later Effects contain only replies.
	Done bool
	// Refused means that the node would now found a cluster, but must not because of Config.OpenPorts. It must stop.
	Refused bool
	// Joined is the leader's response if the node was added as a learner, and nil
	// if it is a founder.
	Joined *wire.JoinReply
}

// Call is a request to the node at an address.
type Call struct {
	Addr    string
	Request wire.Request
}

// Reply is the response to the request with the same ID.
type Reply struct {
	ID       uint64
	Response wire.Response
}
