package formation

import (
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// Mode is how a node finds its cluster.
type Mode uint8

const (
	// Static founds a cluster together with the nodes at the seed addresses, or
	// joins the cluster of one of them.
	Static Mode = iota + 1
	// Single founds a one-node cluster, unless an existing cluster lists this node as a member and dials it.
	Single
	// JoinOnly never takes part in founding a cluster. The node asks the members at its seed addresses to add it.
	JoinOnly
	// Dynamic founds a cluster once Config.Expect nodes have discovered each other. If a discovered node is already in
	// a cluster, this node joins that cluster instead.
	Dynamic

	// fromBackup is the mode of a node that was restored from a backup, unless it founds alone. See restored.go.
	fromBackup
)

// String returns the mode's name as used in messages.
func (m Mode) String() string {
	switch m {
	case Static:
		return "static"
	case Single:
		return "single"
	case JoinOnly:
		return "join-only"
	case Dynamic:
		return "dynamic"
	case fromBackup:
		return "restored"
	}
	return "unknown"
}

// Config is the configuration of a node when it starts. Only [Formation.Rename]
// and [Formation.SetHold] change it afterwards.
type Config struct {
	Self    wire.Identity
	Cluster string // name of the cluster
	Mode    Mode
	// Seeds holds the configured addresses. For Static these are the addresses
	// of the founders, for JoinOnly and Dynamic the first addresses to ask.
	// Single ignores them.
	Seeds []string
	// Expect is the number of founders for Dynamic, including this node; at
	// least 2. The other modes ignore it.
	Expect int
	// Existing is set if a node in Static mode was configured to join an existing cluster. The node still takes part in
	// founding if most seeds were configured to found a new cluster. See Formation.joinsOnly.
	Existing bool
	// OpenPorts names the ports of this node that accept anyone. Such a node founds no cluster; see forbidden.go.
	OpenPorts []string
	// Hold is why the node must not found an empty cluster at its start, or nil; see held.go.
	Hold *event.Reason
	// Pin is the ID of this node's former cluster, or zero. It comes from the pin file,
	// which is kept outside the data directory. See pin.go.
	Pin     cluster.ClusterID
	PinPath string // path of the pin file, used in messages only
	// Alone is the encoded [wire.Genesis] that a node restored from a backup uses if it is the only founder. It gives
	// the new cluster the ID that was reported when the backup was restored. It may be nil.
	Alone []byte
	// ListedByRestore is set if restoring a backup has stored seed addresses. Configured seeds override them.
	ListedByRestore bool
	// Origin says how recent the backup of a restored node is. It is used in messages only.
	Origin replicated.Origin
	// ListenTicks is how long a node in Single mode waits before it founds a cluster. It may
	// have lost its disk, and the other members need that time to dial it again. Founders in
	// other modes wait half as long. See listen.go.
	ListenTicks int
	// HasHostName is set if other nodes have to resolve a name to reach Self.PeerAddr.
	HasHostName bool
	// Aliases lists this node's own addresses in the other IP version (IPv4 or IPv6). DNS discovery returns them for a
	// name with A and AAAA records, and they must not be mistaken for other nodes. Only Dynamic uses them.
	Aliases []string
	// Nonce is 16 random bytes, which the caller generates anew each time the node starts.
	Nonce []byte
	// Term is the initial Raft term that this node proposes for a cluster restored from a backup; see
	// [wire.Genesis.Term].
	Term uint64
	// TickMillis is the length of a tick in milliseconds; 0 means 100. It is used to convert between ticks and
	// durations.
	TickMillis int
}

const (
	// retryTicks is the number of ticks between two requests to the same peer.
	retryTicks = 5

	defaultTickMillis = 100

	// slowRetries is the delay, in multiples of retryTicks, before a retry that is unlikely to succeed: a join request
	// that was refused, or a probe of an unresponsive address that is not needed.
	slowRetries = 10
	// timeoutRetries is the number of retry intervals after which a call
	// without a result counts as lost.
	timeoutRetries = 4
	// maxLearned is the maximum number of addresses learned from peers, in
	// addition to the seeds.
	maxLearned = 64
)

// withDefaults returns a copy with defaults filled in, which shares no memory
// with c.
func (c Config) withDefaults() Config {
	c.Seeds = sortedSet(c.Seeds)
	c.Nonce = slices.Clone(c.Nonce)
	if c.Mode != Dynamic {
		c.Expect = 0
	}
	if c.TickMillis <= 0 {
		c.TickMillis = defaultTickMillis
	}
	return c
}

// sortedSet returns a sorted copy of in without duplicates.
func sortedSet(in []string) []string {
	out := slices.Clone(in)
	slices.Sort(out)
	return slices.Compact(out)
}

// sameSet reports whether a and b hold the same addresses. a must be sorted and
// without duplicates.
func sameSet(a, b []string) bool {
	return slices.Equal(a, b) || slices.Equal(a, sortedSet(b))
}
