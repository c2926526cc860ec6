package diagnose

// NotServing is the generic explanation of why a member doesn't serve. It is given to clients that are sent away, and
// by a failing health check that has no more specific explanation.
var NotServing = reason[func(err error) Reason]("not_serving",
	"this member is not ready for clients: {error}",
	"wait, and use the other members meanwhile; if this member doesn't catch up, check its disk and its network")
