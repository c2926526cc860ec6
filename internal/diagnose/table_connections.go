package diagnose

import (
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

// The reasons for which a connection between nodes is refused.
var (
	PeerRefuses = reason[func(node, cause string, fixTheCause Advice) Reason](reasoncode.PeerRefuses,
		"{node} refuses this node: {cause}", "{fix the cause}")
	PeerRefused = reason[func(node, cause string, fixTheCause Advice) Reason](reasoncode.PeerRefused,
		"this node refuses {node}: {cause}", "{fix the cause}")
	PeerRefusedTries = reason[func(node, cause string, tries int, time time.Duration, fixTheCause Advice) Reason](reasoncode.PeerRefused,
		"this node refuses {node}: {cause} ({tries:attempt}, the last one {time} ago)", "")
	RemovedKnocks = reason[func(node, cause string, tries int, time time.Duration, fixTheCause Advice) Reason]("removed_knocks",
		"this node refuses {node}: {cause} ({tries:attempt}, the last one {time} ago)",
		"{fix the cause}. This notice ends five minutes after the last attempt")
	PeerRolledBack = reason[func(node, cause string, fixTheCause Advice) Reason](reasoncode.PeerRolledBack,
		"{node} is not trusted: {cause}", "{fix the cause}")
	OtherNodeThere = reason[func(name string, id cluster.NodeID, addr string) Reason](reasoncode.OtherNodeThere,
		"another node than {name} ({ID}) responds at its address {addr}: {name} has lost its disk, or another "+
			"node has taken over its address",
		"start {name} again with its data directory. If its data is gone, a new node with the same name takes "+
			"its place; or add another member, and then run `muster remove {ID}`")
	OtherNodeThereReturned = reason[func(name, addr string, id cluster.NodeID) Reason](reasoncode.OtherNodeThere,
		"{name} runs at {addr} with its earlier data directory again, but the cluster still lists the node that was to replace it ({ID})",
		"leave {name} running, and run `muster remove {ID}`")
	OtherNodeThereNoLeader = reason[func(name string, id cluster.NodeID, addr string) Reason](reasoncode.OtherNodeThere, "",
		"start {name} again with its data directory; if its data is gone, follow the advice for the missing leader")
	OtherNodeThereMember = reason[func(name string, id cluster.NodeID, addr string) Reason](reasoncode.OtherNodeThere, "",
		"the node there is in a cluster: run `muster status` on it first. If that cluster works and has the "+
			"data, but doesn't list this node, start this node with "+emptyAndJoin)
	TLSCertificateExpired = reason[func(node, cause string) Reason](reasoncode.TLSCertificateExpired, noTLS,
		"renew the certificate; the new file is read at the next attempt, and nothing needs to be restarted")
	TLSNotYetValid = reason[func(node, cause string) Reason](reasoncode.TLSNotYetValid, noTLS,
		"make sure that the clocks of both machines are right; otherwise wait, or use another certificate")
	TLSUnknownAuthority = reason[func(node, cause string) Reason](reasoncode.TLSUnknownAuthority, noTLS,
		"give all members certificates of the same authority, and the authority's certificate with {--peer-tls-ca}")
	TLSCertificateRefused = reason[func(node, cause string) Reason](reasoncode.TLSCertificateRefused, noTLS,
		"run `muster why` on the other side. A member's certificate needs the extended key usages serverAuth and "+
			"clientAuth; if the system's authorities verify it, it must also name the host that is dialled")
	TLSExpected = reason[func(node, cause string) Reason](reasoncode.TLSExpected, noTLS,
		"start all members with {--peer-tls-cert}, {--peer-tls-key} and {--peer-tls-ca}, or all with "+
			"{--peer-auto-tls}, or all without; where peer addresses are URLs, TLS needs https")
	TLSFiles = reason[func(node, cause string) Reason](reasoncode.TLSFiles, noTLS,
		"fix the files; they are read at the next attempt, and nothing needs to be restarted")
	TLSToken = reason[func(node, cause string) Reason](reasoncode.TLSToken, noTLS,
		"start every node with {--token-file} and a valid cluster token; `muster token create` prints a new one")
	TLSClock = reason[func(node, cause string) Reason]("tls_clock", noTLS,
		"set the clocks of both machines right; the nodes then connect by themselves")
	TLSPending = reason[func(cause string) Reason]("tls_pending",
		"the cluster is moving to TLS, and this member still accepts plain text: {cause}",
		"restart the other members, one at a time, with https peer URLs and certificates of the same authority")
	TokenPending = reason[func(cause string) Reason](reasoncode.TokenPending,
		"the cluster still accepts nodes without the cluster token: {cause}",
		"restart the other members, one at a time, with {--token-file} and the same cluster token")
	TokenUnknown = reason[func(id string) Reason](reasoncode.TokenUnknown,
		"this member's cluster token {ID} is unknown to its cluster, so the member could not join again after losing its disk",
		"start it with a valid cluster token; or, if this one is new, run `muster token add FILE` on this member")
	TokenUnknownLocked = reason[func() Reason](reasoncode.TokenUnknown,
		"this member can't read the authority of its cluster: its cluster token is no longer valid, and its file `keyring` is lost",
		"start it with a valid cluster token; on another member, `muster token create` prints one")
)
