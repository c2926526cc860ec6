package muster

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/warnings"
)

// Config is the configuration of a node. The zero value of a field means the stated default.
// Start doesn't modify it.
//
// # Start here
//
//   - This node: [Config.Name], [Config.DataDir], [Config.PeerListen], [Config.PeerAdvertise].
//   - Founding a cluster, with others or alone: [Config.Seeds], [Config.Single].
//   - In production: [Config.Token], [Config.Logger], [Config.AppVersion].
//
// # For special needs
//
//   - Founding and joining: [Config.Cluster], [Config.Expect], [Config.Discovery], [Config.JoinOnly],
//     [Config.PinFile].
//   - Who votes: [Config.Zone], [Config.Role], [Config.Policy].
//   - Timing: [Config.HeartbeatInterval], [Config.ElectionTimeout].
//   - Upgrades and checks: [Config.Features], [Config.HashInterval], [Config.ScrubInterval].
//   - Limits: [Config.SnapshotLogBytes], [Config.SnapshotSendBytesPerSecond], [Config.MaxCommandBytes],
//     [Config.MaxPendingBytes], [Config.DiskSpace].
//   - Security: [Config.CertificateTTL], [Config.PeerTLS], [Config.JoinToken], [Config.AllowUnauthenticated].
//   - Requests from clients and members: [Config.ClientAdvertise], [Config.Answer].
//   - Monitoring: [Config.OnEvent], [Config.OnLogSync], [Config.OnRoundTrip].
//   - Tests and shared ports: [Config.Network], [Config.FoundAtOnce].
type Config struct {
	// Name is the name of the member, unique in the cluster. Like Cluster and Zone, it is UTF-8 of
	// at most 1024 bytes. Default: the host name.
	Name string
	// DataDir is the data directory. No other node may use it or a copy of it. Required.
	DataDir string
	// PeerListen is the address on which the node listens for other members, as host:port.
	// Several are separated by commas. Default 127.0.0.1:2380. An address outside loopback needs Token; see
	// AllowUnauthenticated for the alternatives.
	//
	// This address and all others below may begin with http:// or https:// and end with a
	// slash. Host names are case-insensitive.
	PeerListen string
	// PeerAdvertise is the address at which other members reach this node. Default: the first
	// address of PeerListen.
	PeerAdvertise string

	// Seeds lists peer addresses of other nodes. By default these nodes found the cluster together, and must all use
	// the same list; nodes that start later join it. If JoinOnly or Expect is set, the seeds are only contact points
	// for finding a cluster, and the lists may differ.
	Seeds []string
	// Single founds a one-node cluster, which other nodes can join. A node with an empty data directory first waits one
	// second, unless its peer port is 0. If an existing cluster lists the node's name and address and dials it
	// meanwhile, the node joins that cluster instead. The wait is extended while the node is unreachable at its
	// advertised host name; see docs/operate/members/formation.md.
	Single bool

	// Token protects the cluster with certificates that it issues and renews itself. [NewToken]
	// returns a token. Nodes that start with the same one encrypt and authenticate all their
	// connections, and refuse nodes without it. [Node.Authority] manages tokens and certificates.
	//
	// A token must be valid when the node founds or joins the cluster. A member keeps running
	// and restarting after its token has expired or was revoked, but Token must stay set.
	//
	// To protect a running cluster, restart one member at a time with the token. PeerTLS and
	// JoinToken apply until all members have it, and are ignored from then on. There is no way back.
	//
	// A token from [NewWitnessToken] makes the node a witness. It replaces Cluster, Name, PeerAdvertise, Zone, Role
	// and the settings for finding the cluster.
	Token string
	// Logger gets one line for each event on which an operator may want to act. By default, warnings and errors go
	// to [slog.Default], and other lines are dropped. To log nothing, use [slog.DiscardHandler].
	Logger *slog.Logger
	// AppVersion is the highest version of the application's commands and snapshots that this program supports. The
	// program must support all lower versions too. Increase it, by any amount, whenever a release adds something that
	// earlier releases can't apply; see [Node.RequireVersion]. Default 0.
	AppVersion int

	// Cluster is the name of the cluster. Nodes with different names refuse each other.
	// Default "muster".
	Cluster string
	// Expect is the number of nodes, including this one, that create the cluster together when
	// there is no fixed list of initial members. These nodes must discover each other through
	// Seeds or Discovery, have the same Expect, and all reach each other. Any further nodes
	// join the cluster. Valid values are 2 to 32, or 0 if Seeds lists the initial members. No
	// cluster is created while an address from Seeds or Discovery doesn't respond, because a
	// member of an existing cluster may be there.
	//
	// If 2·Expect or more nodes are discovered, no cluster is created, because two separate
	// clusters could form. So Expect should be more than half of all nodes that are started
	// before the cluster exists. An odd number is best: four voters survive no more failures
	// than three.
	Expect int
	// Discovery lists providers of peer addresses to contact in addition to Seeds. The
	// addresses may be incomplete or outdated, and may include this node. Discovery requires
	// Expect, JoinOnly or Single, because otherwise Seeds is the exact list of initial
	// members. A provider must not be shared between nodes.
	Discovery []discovery.Provider
	// JoinOnly joins a cluster and never founds one.
	JoinOnly bool
	// PinFile is a file outside DataDir, preferably on another disk, that stores the ID of
	// this node's cluster. If the node loses its data directory, it can only rejoin the
	// recorded cluster, until somebody deletes the file. This prevents a second cluster from
	// being founded even if all members lose their disks. The directory of the file must
	// exist. Default: none.
	PinFile string

	// Zone is the name of the failure domain in which the node runs.
	Zone string
	// Role says whether the node stores data and may vote. A [cluster.Witness] lets a cluster with two data nodes
	// survive the failure of either; see docs/operate/members/witness.md. A witness doesn't use a state machine, so it
	// may pass nil to Start. A read replica can be restarted as a data node; any other role change needs an empty
	// DataDir. Default: [cluster.DataNode].
	Role cluster.NodeRole
	// Policy is the membership policy that this node enforces while it is the leader. Settings changed with
	// [Node.SetPolicy] take precedence, and the node logs a warning for each conflict. VoterZones is only an initial
	// value: the leader stores it if the cluster has none, and from then on only SetPolicy can change it.
	Policy cluster.Policy

	// HeartbeatInterval is the time between two heartbeats of the leader, from 1 ms to 1 hour.
	// Default 100 ms.
	HeartbeatInterval time.Duration
	// ElectionTimeout is Raft's election timeout. It must be between five heartbeat intervals and 24 hours. Default:
	// ten heartbeat intervals. If the leader's process exits, failover takes only about a sixth of this timeout.
	ElectionTimeout time.Duration

	// Features lists the features that this version of the program supports; see
	// [Node.Require]. A later version must list them too. Names that begin with "muster/" are
	// reserved.
	Features cluster.Features
	// HashInterval is how often members compare their states, if the state machine is a [statemachine.Hasher]. The
	// default is 10 seconds or 100 times the duration of a hash, whichever is longer. An idle cluster waits 30 times as
	// long. A negative value disables both the comparison and the check of a replayed log. A member that differs from
	// the majority serves no data; see [Node.CheckState].
	HashInterval time.Duration
	// ScrubInterval is the pause between two passes of the scrub, which reads all files of the data
	// directory to find damage, at up to 8 MiB per second. Default 1 minute; negative: no scrub.
	ScrubInterval time.Duration

	// SnapshotLogBytes is the size of the log after which a snapshot is taken and the older log is deleted. Default 64
	// MiB; it is limited to 1/32 of the disk. The members take their snapshots at different times.
	//
	// If the last snapshot was larger than both SnapshotLogBytes and 1 MiB, the log may grow to the size of that
	// snapshot instead, except with the store of package kv. A leader keeps more of its log for a member that is
	// catching up: up to four times SnapshotLogBytes, or twice the size of its snapshot if that is more.
	SnapshotLogBytes int64
	// SnapshotSendBytesPerSecond limits the rate at which snapshots are sent; at least 100.
	// Default: no limit.
	SnapshotSendBytesPerSecond int64
	// MaxCommandBytes is the maximum size of a command, at most 33 MiB. Default 4 MiB, or what
	// fits in MaxPendingBytes if that is less.
	MaxCommandBytes int
	// MaxPendingBytes limits the total size of this member's pending proposals, each of which
	// counts as 64 bytes more than its command. Above the limit, callers get ErrOverloaded. It
	// must be at least MaxCommandBytes. Default 256 MiB.
	MaxPendingBytes int64
	// DiskSpace returns the free and the total space for DataDir in bytes. Node.Why warns if little is free, and
	// commands get ErrDiskFull before the space runs out. DiskSpace may be called concurrently. Default: the values of
	// the file system, which don't include quotas.
	DiskSpace func() (free, total int64, err error)

	// CertificateTTL is the lifetime of the certificates that a node with a Token issues for
	// itself. They are renewed after a third of that time. At least 10 seconds; default 7 days.
	CertificateTTL time.Duration
	// PeerTLS configures TLS between members with certificates that the program or an operator
	// supplies. Either all members use it, or none.
	PeerTLS PeerTLS
	// JoinToken is a secret that all nodes of the cluster share. A node without it is refused,
	// and can neither join nor take part in founding. The token must have at least 16 bytes and
	// should be random. It is never sent or logged; nodes only prove that they have it. To
	// protect the traffic itself, use PeerTLS, or use Token instead of both.
	//
	// JoinToken may hold several tokens, one per line. The node authenticates with the first
	// token and accepts any of them from peers, so that a token can be rotated one member at a
	// time.
	JoinToken string
	// AllowUnauthenticated lets anyone who reaches the node's ports join the cluster and use its data. An address of
	// PeerListen with http://, or a Network, says the same for the peer port.
	//
	// By default, a peer address outside loopback needs Token, JoinToken, or PeerTLS with an authority. Otherwise the
	// node founds no cluster, and stops with [ErrConfig] when it would; with Single, Start returns that error. Start
	// also refuses to serve restored data there, or to open a peer port that was closed before. A cluster that already
	// has one keeps running, but new nodes need approval; see [Node.Approve].
	AllowUnauthenticated bool

	// ClientAdvertise is the address at which clients reach this node, as published in the
	// member list. It is host:port, https://host:port for TLS, or unix:// or unixs:// and the
	// path of a socket. Several are separated by commas. Default: none.
	ClientAdvertise string
	// Answer handles a request that a member sends with [Node.Ask]. Answer may be called before Start returns, and
	// concurrently, with up to 64 calls per sender. ctx ends when the sender stops waiting or this node closes; Close
	// waits for all calls. Answer may retain the question slice. If Answer's error wraps ErrRefused, the sender gets
	// ErrRefused with that text, but no [RefusedError]. Any other error arrives as an [*AnswerError] with the same
	// text. Answers have the same maximum size as questions. Default: all questions are refused.
	//
	// Members may run different releases. So a question should begin with a type tag, and
	// Answer should refuse unknown types, as [RequestMux] does.
	Answer func(ctx context.Context, from cluster.NodeID, question []byte) ([]byte, error)

	// OnEvent is called for each event, in order, by one goroutine. [Node.Status] already shows
	// what the event reports, or a later state. OnEvent may call any method of the node, but later
	// events wait in memory until it returns. It may be called before Start returns.
	OnEvent func(event.Event)
	// OnLogSync is called with the duration of each sync of the log. All writes wait for it, so
	// it must return at once, and must not call a method of the node that takes a context.
	OnLogSync func(time.Duration)
	// OnRoundTrip is called with the round-trip time of the first message on each new
	// connection to another member. The node makes such a connection at least every five
	// seconds, to each member in turn. OnRoundTrip must not block.
	OnRoundTrip func(to cluster.NodeID, took time.Duration)

	// Network connects members. Default: TCP. Package mustertest has an in-memory network that
	// can be partitioned.
	Network Network
	// FoundAtOnce lets a new node found a cluster immediately. Normally the node first waits in case an existing
	// cluster dials it: one second with Single, half a second otherwise. Without the wait, members that have lost their
	// disks may found a second cluster. Set it only if no existing cluster can list this node's peer address, as in a
	// test.
	FoundAtOnce bool

	private startup.Options // set only by muster's server and tests
}

// Network makes connections between members. Addresses are host:port.
type Network interface {
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// tokens returns the lines of JoinToken.
func (c Config) tokens() (out [][]byte) {
	for line := range strings.Lines(c.JoinToken) {
		if line = strings.TrimSpace(line); line != "" {
			out = append(out, []byte(line))
		}
	}
	return out
}

// withDefaults returns a copy of c with all defaults filled in.
func (c Config) withDefaults() Config {
	c = c.withWitnessToken().withPlainAddresses()
	c.Cluster = cmp.Or(c.Cluster, "muster")
	c.PeerListen = cmp.Or(c.PeerListen, "127.0.0.1:2380")
	c.HeartbeatInterval = cmp.Or(c.HeartbeatInterval, 100*time.Millisecond)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, 10*c.HeartbeatInterval)
	c.SnapshotLogBytes = cmp.Or(c.SnapshotLogBytes, 64<<20)
	c.CertificateTTL = cmp.Or(c.CertificateTTL, 7*24*time.Hour)
	c.ScrubInterval = cmp.Or(c.ScrubInterval, time.Minute)
	// MaxPendingBytes must fit the largest valid command, or its caller would get ErrOverloaded and retry forever.
	c.MaxPendingBytes = cmp.Or(c.MaxPendingBytes, 256<<20)
	c.MaxCommandBytes = cmp.Or(c.MaxCommandBytes, int(min(4<<20, c.MaxPendingBytes-node.ProposalOverhead)))
	c.MaxPendingBytes = max(c.MaxPendingBytes, int64(c.MaxCommandBytes)+node.ProposalOverhead)
	if c.Network == nil {
		c.Network = transport.TCP{}
	}
	if c.Name == "" {
		c.Name, _ = os.Hostname() // Validate reports an empty name
	}
	c.Logger = cmp.Or(c.Logger, warnings.Logger)
	return c
}
