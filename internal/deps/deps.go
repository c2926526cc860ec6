// Package deps defines the dependencies that this module passes to a node or a server in muster.Config.Internal:
//
//	deps.Edit(&cfg.Internal).Clock = wrongClock
//	node, err := muster.Start(ctx, cfg, machine)
//
// That field has the type any, which keeps internal types out of the public API. It is exported because an unexported
// field would cause a panic in programs that compare configurations with go-cmp or read them with reflection.
package deps

import (
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/timeline"
	"github.com/musterhq/muster/statemachine"
)

// Dependencies lists the internal dependencies of a node and of the server that runs it. Each field is optional.
type Dependencies struct {
	// The server sets these fields.
	Server   bool               // the node is that of a server, which has its own reserve of disk space
	Guard    *compare.Guard     // keeps the node from spreading data that the server has found to be wrong
	Monitor  *fair.Monitor      // shows the server which requests wait in the node
	Timeline *timeline.Timeline // records when log entries were written and applied, for traces
	Hold     *Hold              // keeps the node from founding an empty cluster while it has backups
	// OpenClientAddrs lists the addresses outside loopback at which the server accepts clients without a certificate.
	// Those for which the operator has asked are left out, and set OpenClientsWanted.
	OpenClientAddrs   []string
	OpenClientsWanted bool

	// Tests set these fields to replace the operating system, for both the node and the server.
	FS          fsys.FS
	Clock       clock.Clock
	Descriptors *descriptors.Pool

	// Tests set these fields, and only the server reads them.
	ClientNetwork address.Host                                    // the network of the client ports
	MemTableBytes int64                                           // see kv.Options
	WrapStore     func(statemachine.Machine) statemachine.Machine // wraps the *kv.Store that the node runs
}

// Hold is [member.Hold], for the server, which doesn't import the runtime.
type Hold = member.Hold

// Of returns the dependencies in a configuration's field Internal, or the zero value if the field holds none.
func Of(internal any) Dependencies {
	if d, ok := internal.(*Dependencies); ok {
		return *d
	}
	return Dependencies{}
}

// Edit takes a pointer to a Config's Internal field and returns its dependencies for modification. It stores a fresh
// copy in the field first, so other copies of the Config are unaffected.
func Edit(internal *any) *Dependencies {
	d := Of(*internal)
	*internal = &d
	return &d
}
