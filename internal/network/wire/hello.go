package wire

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// Purpose is what a connection is used for.
type Purpose string

const (
	ForControl  Purpose = "control"  // one Request, one Response
	ForMessages Purpose = "messages" // Batches from the dialler to the acceptor
	ForSnapshot Purpose = "snapshot" // see package snapshot

	// ForQuestions marks a connection that carries an application's requests to another member ([Question]) and their
	// responses ([Answer]).
	ForQuestions Purpose = "questions"

	// ForFetch is like ForSnapshot, but the dialler receives the snapshot.
	ForFetch Purpose = "fetch"

	// ForCallback marks a connection that a member opens in advance for a witness that never dials. The witness later
	// uses it as its own outgoing connection.
	ForCallback Purpose = "callback"
)

// Stage is how far a node has got in founding or joining a cluster. A node stores a new
// stage on disk before it reports it to others.
type Stage string

const (
	Blank     Stage = "blank"
	Promised  Stage = "promised"
	Accepted  Stage = "accepted"
	InCluster Stage = "member" // founded or joined
	Removed   Stage = "removed"
)

// Identity holds a node's IDs, name and addresses.
type Identity struct {
	Incarnation cluster.Incarnation `json:"incarnation"`
	NodeID      cluster.NodeID      `json:"node_id"`
	Name        string              `json:"name"`
	PeerAddr    string              `json:"peer_addr"`
	ClientAddr  string              `json:"client_addr,omitempty"`
	ClientMore  string              `json:"client_more,omitempty"`
	Zone        string              `json:"zone,omitempty"`
	NodeRole    cluster.NodeRole    `json:"node_role,omitempty"`

	WitnessToken string `json:"witness_token,omitempty"` // see [cluster.Member]
}

// Duplicate records that a member has lost its disk and founded a second cluster, while the first one still exists.
type Duplicate struct {
	Founder string            `json:"founder"`    // the name of that member
	Peer    Identity          `json:"peer"`       // a member of the first cluster
	Cluster cluster.ClusterID `json:"cluster_id"` // the ID of the first cluster
}

// Successor describes a cluster that was re-formed after a lost quorum, for a member that still belongs to the old
// cluster. The fields have the same meaning as in [Hello].
type Successor struct {
	Generation uint64             `json:"generation"`
	ReformedBy cluster.NodeID     `json:"reformed_by"`
	Kept       replicated.KeptLog `json:"kept,omitzero"`
}

// Hello is the first frame of every connection, in both directions.
type Hello struct {
	Protocol  int               `json:"protocol"`          // the lowest version that the sender speaks
	Purpose   Purpose           `json:"purpose,omitempty"` // dialler only
	Cluster   string            `json:"cluster"`           // the cluster's name
	ClusterID cluster.ClusterID `json:"cluster_id"`        // zero: not in a cluster yet
	Self      Identity          `json:"self"`
	Epoch     uint64            `json:"epoch"`        // how often the data directory was opened
	Boots     []string          `json:"boots"`        // a random value for each of the last boots, newest first; not empty
	To        cluster.NodeID    `json:"to,omitempty"` // the node that the dialler expects; 0: any
	Stage     Stage             `json:"stage"`
	Seeds     []string          `json:"seeds,omitempty"`  // the configured seeds, if these are the founders
	Expect    int               `json:"expect,omitempty"` // the number of founders, if these are not configured
	Version   string            `json:"version,omitempty"`

	// MaxProtocol is the highest protocol version that the sender speaks.
	// 0 means the same as Protocol.
	MaxProtocol int `json:"protocol_max,omitempty"`

	// Existing is set if the sender has Seeds but was started to join an existing cluster.
	Existing bool `json:"existing,omitempty"`

	// ToName is the name of the member that the sender expects to reach.
	ToName string `json:"to_name,omitempty"`
	// ToSecure is set if the member being dialled used TLS or a cluster token when the sender last reached it.
	ToSecure  bool `json:"to_secure,omitempty"`
	HasLeader bool `json:"has_leader,omitempty"` // the sender knows a leader of its cluster
	// Age is the time since the sender's data directory was created, in milliseconds. It is 0 if unknown.
	Age int64 `json:"age,omitempty"`

	Generation uint64             `json:"generation,omitempty"`  // how often the cluster was re-formed
	ReformedBy cluster.NodeID     `json:"reformed_by,omitempty"` // the member around which it was re-formed last
	Kept       replicated.KeptLog `json:"kept,omitzero"`         // see [replicated.Rejoin]
	Now        int64              `json:"now,omitempty"`         // the sender's time in Unix milliseconds
	// Pin is the ID of the sender's former cluster, if the sender has lost its data
	// directory. The ID comes from the pin file, which is kept outside that directory.
	Pin   cluster.ClusterID `json:"pin,omitzero"`
	Token []byte            `json:"token,omitempty"` // see Proof
	// Backup identifies the backup that the sender was restored from or, for a member, that
	// its cluster was founded from.
	Backup string `json:"backup,omitempty"`
	// Origin says how recent that backup is, until the sender is a member.
	Origin replicated.Origin `json:"origin,omitzero"`

	Features cluster.Features `json:"features,omitempty"` // the features that the sender supports
	Program  string           `json:"program,omitempty"`  // see filekind.Program.HelloName

	Log      LogSummary `json:"log,omitzero"`       // of a member
	Diverged Divergence `json:"diverged,omitempty"` // set if the sender has halted, because the members' logs differ
	// Duplicate is set if the sender has halted because its cluster is a duplicate: a wiped member founded it while the
	// original still existed.
	Duplicate *Duplicate `json:"duplicate,omitempty"`

	ApprovalByDefault bool `json:"approval_by_default,omitempty"` // always set; see State in package member

	// TLS is set if the sender supports TLS on peer connections. A node that accepts both protocols sets it when it
	// responds in plain text, so that the dialler can switch to TLS. If the connection already uses TLS, the receiver
	// sets the field itself.
	TLS bool `json:"tls,omitempty"`

	// Issuer is the ID of the cluster token or certificate authority that has signed the sender's certificate, or ""
	// on a connection without a token. It is not sent: the transport of the receiver sets it.
	Issuer string `json:"-"`
	// Younger means that the sender's data directory is newer than the receiver's. The receiver derives it from Age; it
	// is not sent over the wire.
	Younger bool `json:"-"`
}

// Run returns the identifier of the sender's current process, which changes with each restart. Members compare these
// identifiers to detect a disk that was copied or restored from a backup.
func (h *Hello) Run() Run {
	r := Run{Epoch: h.Epoch}
	if len(h.Boots) > 0 {
		r.Boot = h.Boots[0]
	}
	return r
}

// Follows reports whether the sender is the process identified by r, or a later restart on the same disk. If not, the
// sender is running from a copy or an old backup of that disk.
func (h *Hello) Follows(r Run) bool {
	if h.Epoch < r.Epoch {
		return false
	}
	back := h.Epoch - r.Epoch
	// h.Boots lists only the most recent boot IDs. If r is too old to be listed, accept the sender: a healthy member
	// may restart many times while the receiver is down.
	return back >= uint64(len(h.Boots)) || h.Boots[back] == r.Boot
}

// Run identifies one lifetime of a node's process, from its start until it stops.
type Run struct {
	Epoch uint64 `json:"epoch"` // how often the data directory was opened
	Boot  string `json:"boot"`  // a random value; it differs if a disk was copied
}

// RefusalCode is the reason for a [Refusal]. Codes don't change between releases, and
// `muster why` shows them.
type RefusalCode string

const (
	RefusedProtocol    RefusalCode = "protocol_version"
	RefusedCluster     RefusalCode = "cluster_name"
	RefusedClusterID   RefusalCode = "cluster_id"
	RefusedNotMe       RefusalCode = "not_me"         // Hello.To is another node
	RefusedIncarnation RefusalCode = "incarnation"    // the same ID with another data directory
	RefusedUnknown     RefusalCode = "unknown_member" // the sender is not a member, as far as the receiver knows
	RefusedRemoved     RefusalCode = "removed"        // the sender was removed from the cluster
	RefusedNotMember   RefusalCode = "not_a_member"   // the acceptor is not in a cluster yet
	RefusedSelf        RefusalCode = "self"           // the node has dialled itself
	RefusedCopy        RefusalCode = "copied_disk"    // both run on copies of the same disk
	RefusedRolledBack  RefusalCode = "rolled_back"    // the node runs on a copy or an old backup of its disk; it must end
	RefusedMoving      RefusalCode = "moving"         // the node has a new address, and the old one is being checked
	RefusedRepairing   RefusalCode = "repairing"      // the acceptor waits for a repair of its data directory
	RefusedBusy        RefusalCode = "busy"
	RefusedMalformed   RefusalCode = "malformed"

	RefusedOldGeneration RefusalCode = "old_generation" // the cluster was re-formed without the sender, which must end
	RefusedNewGeneration RefusalCode = "new_generation" // the cluster was re-formed without the acceptor, which must end

	RefusedGenerationConflict RefusalCode = "generation_conflict" // the cluster was re-formed twice, around different members

	RefusedDiverged RefusalCode = "logs_differ" // members have different committed entries

	RefusedProgram RefusalCode = "program" // one node is a server, and the other has another state machine
	RefusedToken   RefusalCode = "token"   // the sender has another join token
	RefusedFeature RefusalCode = "feature" // the sender lacks a feature that the cluster requires
	RefusedWitness RefusalCode = "witness" // a node with a witness token is refused, or has refused

	// The following codes are for TLS connections that failed before the Hello.
	RefusedTLSExpired     RefusalCode = "tls_certificate_expired"
	RefusedTLSNotYet      RefusalCode = "tls_not_yet_valid" // a certificate, or a clock is wrong
	RefusedTLSAuthority   RefusalCode = "tls_unknown_authority"
	RefusedTLSCertificate RefusalCode = "tls_certificate_refused" // for another reason
	RefusedTLSExpected    RefusalCode = "tls_expected"            // only one side uses TLS
	RefusedTLSFiles       RefusalCode = "tls_files"               // the files of this node can't be used
	RefusedTLSToken       RefusalCode = "tls_token"               // the two sides have no valid token or authority in common
	RefusedTLSClock       RefusalCode = "tls_clock"               // the clocks of two nodes with a token differ too much
)

// Temporary reports whether the refusal should soon clear up by itself: one side is repairing its data, or has yet to
// learn that a node was added or has moved.
func (c RefusalCode) Temporary() bool {
	return c == RefusedNotMember || c == RefusedMoving || c == RefusedRepairing
}

// TLS reports whether the connection failed because of TLS.
func (c RefusalCode) TLS() bool { return strings.HasPrefix(string(c), "tls_") }

// Refusal is the response to a Hello with which a node refuses a connection. It implements error.
type Refusal struct {
	Code   RefusalCode       `json:"code"`
	Reason string            `json:"reason"`          // one sentence, for people
	Index  uint64            `json:"index,omitempty"` // for RefusedRemoved: the log index of the removal
	From   Identity          `json:"from"`
	Member cluster.ClusterID `json:"cluster_id"` // the refusing node's cluster, if any

	Generation uint64             `json:"generation,omitempty"`  // of that cluster
	ReformedBy cluster.NodeID     `json:"reformed_by,omitempty"` // see [Hello]
	Kept       replicated.KeptLog `json:"kept,omitzero"`         // see [replicated.Rejoin]
	// Invites is the name of the refusing node's cluster. It is set only with the code RefusedCluster, and only if that
	// cluster expects the dialler as a member.
	Invites string `json:"invites,omitempty"`
	// Revoked is set on a RefusedTLSToken refusal if the peer's cluster has revoked this node's cluster token. The
	// local transport sets this field; it is never sent over the wire.
	Revoked bool `json:"-"`
}

// Error implements error.
func (r *Refusal) Error() string { return fmt.Sprintf("refused (%s): %s", r.Code, r.Reason) }

// NodeOutside reports whether the refusal comes from a node that is not the dialled member, and not in the given
// cluster either. Callers that can't import this package can ask for an interface with this method.
func (r *Refusal) NodeOutside(id cluster.ClusterID) bool {
	return (r.Code == RefusedNotMe || r.Code == RefusedCluster || r.Code == RefusedClusterID) && r.Member != id
}

// opening is the acceptor's answer to a Hello. Exactly one field is set.
type opening struct {
	Hello   *Hello   `json:"hello,omitempty"`
	Refusal *Refusal `json:"refusal,omitempty"`
}

// Proof returns a proof that a node knows the join token, the cluster's shared secret,
// without revealing it. The proof is an HMAC-SHA256 of the cluster's name, the ID of the
// node's data directory and a random value drawn at process start, so another node can't
// use it.
//
// Without TLS, an attacker who reads the traffic can test guessed tokens, so a join token must be long and random.
// One who can take over connections can pose as the node.
func (h *Hello) Proof(token []byte) []byte {
	mac := hmac.New(sha256.New, token)
	for _, part := range []string{"muster join token 1", h.Cluster, string(h.Self.Incarnation[:]), h.Run().Boot} {
		mac.Write(binary.BigEndian.AppendUint32(nil, uint32(len(part)))) // ("a", "bc") is not ("ab", "c")
		mac.Write([]byte(part))
	}
	return mac.Sum(nil)
}

// Proven reports whether h proves that its sender knows one of the given join tokens; see [Hello.Proof]. The proofs
// are compared in constant time.
func (h *Hello) Proven(tokens [][]byte) bool {
	proven := false
	for _, t := range tokens {
		if hmac.Equal(h.Token, h.Proof(t)) {
			proven = true
		}
	}
	return proven
}
