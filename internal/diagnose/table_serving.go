package diagnose

import "github.com/musterhq/muster/event"

// NotServing is the reason for a failing health check that has no other reason, and for clients that are sent away.
var NotServing = reason[func(err error) Reason](event.CodeNotServing,
	"this member is not ready for clients: {error}",
	"wait, and use the other members meanwhile; if this member doesn't catch up, check its disk and its network")
