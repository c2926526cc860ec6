package diagnose

import (
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// Diagnostic messages about client requests that wait in a queue.
var (
	ResponsesWaiting = reason[func(used, limit string, count int, time time.Duration, client, held string) Reason]("responses_waiting",
		"memory for responses is short ({used} of {limit} in use), which has delayed {count:request} by up to "+
			"{time}; they wait for the client at {client}, which holds {held}; small requests are not delayed",
		"this member's log names the user and the keys of that client: stop it, or make it read in pages; or restart "+
			"this member with more memory and a larger {--response-memory-bytes}")
	RequestsQueued = reason[func(kind string, count int, time time.Duration, heavy int, client string) Reason]("requests_queued",
		"{kind}s arrive faster than they are served, which has delayed {count:request} by up to {time}; the largest "+
			"group, with {heavy} of them, comes from {client}; other clients and prefixes are served in turn",
		"`muster top` shows what that client does; make it send less at a time, or give the members faster machines")
	WriteSlow = reason[func(kind string, ago, time time.Duration, client string) Reason](reasoncode.WriteSlow,
		"a {kind} that began {ago} ago has delayed other writes and linearizable reads by {time}; it came from {client}",
		"make the application read and change fewer keys with each request, and attach fewer keys to each lease")
	ClientHeavy = reason[func(load, client string) Reason]("client_heavy",
		"one host {load}, which is unusually many; it is {client}",
		"`muster top` shows what that client does and holds; unless it needs that much, fix or restart it")
	ClientRefused = reason[func(load, client string) Reason]("client_refused",
		"one host {load}; it is {client}",
		"`muster top --sort refusals` shows the cause; give the client the permission or the space that it lacks, or stop it")
	PasswordsWaiting = reason[func(count int, time time.Duration) Reason]("passwords_waiting",
		"passwords arrive faster than they are checked, which has delayed {count:request} by up to {time}",
		"wait; if it happens often, make the clients keep their login tokens, or give this member more processors")
)
