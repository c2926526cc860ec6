package startup

import (
	"io"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// Options are the settings of a node that only muster's server and tests can set. They are the private field of
// muster.Config; see package private. Each field is optional.
type Options struct {
	// These fields make a node behave like a member of etcd.

	// InitialState says whether the cluster is new or already exists, like etcd's --initial-cluster-state.
	InitialState InitialState
	// KeepClusterName makes a member use the cluster name from its data directory or pin file. The configured name
	// then applies only until the node has founded or joined a cluster.
	KeepClusterName bool
	// AdoptClusterName lets a new node join a cluster with another name, if that cluster expects the node: its peer
	// address was announced, or belongs to a member with the same name. It has no effect without KeepClusterName.
	AdoptClusterName bool
	// Rename lets a member start under a name that differs from the one in its data directory, and stores the new name.
	Rename bool
	// AdvertiseUnspecified permits hosts such as 0.0.0.0 in advertised addresses and seeds. Dialing such a host reaches
	// the dialer's own machine.
	AdvertiseUnspecified bool
	// Readvertise chooses the peer address that an existing member advertises after a restart. It gets the stored
	// membership and this member's entry, and returns host:port, or "" for the configured address.
	Readvertise func(self cluster.Member, all replicated.Membership) string
	// PeerHTTP is called when a connection to the peer port begins with an HTTP/1 request. It may read the request, of
	// at most 64 KiB, write one response and return true; the node then closes the connection. If it writes nothing and
	// returns false, the node responds with status 400. PeerTLS applies to these connections, but JoinToken doesn't.
	// PeerHTTP may be called before Start returns, and concurrently. It must not block, except to read and write.
	PeerHTTP func(request io.Reader, response io.Writer) bool

	// The server sets these fields.

	// Confidential reports whether the state machine currently restricts who may read its data. While it returns true,
	// Policy.Join defaults to [cluster.JoinApproved]. Confidential is called concurrently with the state machine. It
	// must not block, or call a method of the node that takes a context.
	Confidential func() bool
	// SharedAuthority says that the certificate authority of PeerTLS also signs certificates for non-members, such as
	// clients. A valid certificate then doesn't exempt a new node from the approval that Confidential requires.
	SharedAuthority bool
	// TokenSource says where the cluster token came from, such as "the environment variable TOKEN". It appears in the
	// warning that is logged when a member starts to switch an existing cluster to a token.
	TokenSource string
	// OpenClientAddrs lists the addresses outside loopback at which the server accepts clients without a certificate.
	// Those for which the operator has asked are left out, and set OpenClientsWanted.
	OpenClientAddrs   []string
	OpenClientsWanted bool
	// CommonSettings holds the settings that should be equal on all members; see reach.Report.Settings.
	CommonSettings map[string]string

	Server   bool               // the node is that of a server
	Reserve  *ballast.Hooks     // adapt the reserve of disk space to the store
	Guard    *compare.Guard     // keeps the node from spreading data that the server has found to be wrong
	Timeline *timeline.Timeline // records when log entries were written and applied, for traces
	Hold     *member.Hold       // keeps the node from founding an empty cluster while it has backups

	// DryRun makes the start of a node or server check all that it can without changing a file or listening, so it works
	// beside the running node. The start returns [ErrDryRun], or the error that a real start would return. A dry run
	// doesn't open the log or the state machine, so Confidential can't see their content.
	DryRun bool
	// NewData tells a dry run that a real start would have replaced the node's files first, as by an import.
	NewData bool

	// Tests set these fields to replace the operating system, for both the node and the server.
	FS          fsys.FS
	Clock       clock.Clock
	Descriptors *descriptors.Pool

	// Tests set these fields, and only the server reads them.
	ClientNetwork address.Host                                    // the network of the client ports
	FlushBytes    int64                                           // see kv.Options
	WrapStore     func(statemachine.Machine) statemachine.Machine // wraps the *kv.Store that the node runs
}

// Hooks gives package private access to the unexported fields of package muster, which sets it. The parameters have
// the type any because this package can't import muster.
var Hooks struct {
	Options       func(config any) *Options      // config is a *muster.Config
	Node          func(node any) *Node           // node is a *muster.Node
	AuthorityNode func(authority any) (node any) // returns the *muster.Node of a *muster.Authority
}
