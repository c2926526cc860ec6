// Package service runs the features that the server adds to its store, such as the expiry of leases
// or a migration. Each has a function that returns a [Service], in a package of this folder, and one
// line in server/services.go.
//
// A service calls the node through the library's public API, and imports nothing of the client port.
// test/repo/imports_test.go lists the packages that it may import.
package service

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

// Types of the requests between members. Members may run different releases, so a value must never
// change or be reused.
const (
	AdminRequest            = 'v' // status, disk usage and plan; see package admin
	BackupRequest           = 'b'
	CertificateUseRequest   = 'u' // which certificates the member's clients use
	CompactionRequest       = 'C' // fails unless the cluster was created with an initial retention
	CredentialsRequest      = 'c'
	_                       = 'f' // release 0.6.0 asks whether the member keeps store format 1, and takes a refusal for no
	HashRequest             = 'h'
	ComparisonRequest       = 'H'
	HeavyClientsRequest     = 'w' // which clients make requests wait
	LeaseRequest            = 'L'
	MigrationRequest        = 'm'
	MigrationKeyRequest     = 'M'
	MigrationClientsRequest = 'e' // whether the client port would admit etcd's clients
	OutagesRequest          = 'o' // recent failures; see package outage
	RoomRequest             = 'r' // whether the disk has room; see package space
	ServingRequest          = 's' // whether the member can serve clients
	ShortageRequest         = 'n' // why the member has raised the alarm NOSPACE; see package maintenance
	SurvivorRequest         = 'S' // the end of the member's log, for `muster recover quorum`; see package outage
	TopRequest              = 'T' // the accounts of clients; see package top
	TraceRequest            = 't'
)

// OldCommand is appended to the error for a request that a muster command before release 0.6.0 may have sent. Commands
// don't name their release, so their other requests are served.
const OldCommand = "if you use a muster command before release 0.6.0, replace it with that of release " + muster.Version

// Service is one feature of the server. All fields are optional.
type Service struct {
	// Run runs on every member until ctx ends.
	Run func(ctx context.Context)
	// Lead runs in each term in which this member leads, after [Member.AwaitJump]; see [muster.Node.Lead].
	Lead func(ctx context.Context, term uint64)
	// Flush is called when the member stops in an orderly way, after the requests of clients have ended.
	// The node still runs, but may have no quorum. Flush must return within a few seconds.
	Flush func(ctx context.Context)
	// Close is called when Run, Lead and the requests of clients have ended.
	Close func()

	// Requests handles requests from other members, by type.
	Requests map[byte]muster.RequestHandler
	// Routes maps URL patterns under /v1/ to HTTP handlers. A route is restricted to root unless package
	// server/internal/clientport/route lists it.
	Routes map[string]adminapi.Func
	// Why returns reasons for `muster why`. It must not block.
	Why func() []event.Reason
	// Gauges reports metrics at each scrape. It must not block.
	Gauges func(gauge Gauge)

	// CheckData returns an error while this member is known to hold wrong data. The member then
	// reports itself as unhealthy, and saves no snapshot. CheckData must not block.
	CheckData func() error
	// CheckMembers compares the members' data now, and returns an error if it differs.
	CheckMembers func(ctx context.Context) error
}

// Gauge reports the value of a metric. labels holds alternating names and values.
type Gauge = func(name, help string, value float64, labels ...string)

// Node has the methods of a private.Node that the services, the console and the traces use. Tests implement it.
type Node interface {
	Propose(ctx context.Context, command []byte) (statemachine.Result, error)
	Commit(ctx context.Context, commands ...[]byte) (index uint64, err error)
	ReadIndex(ctx context.Context) (uint64, error)
	ReadAhead(ctx context.Context) (uint64, error)
	Ready(ctx context.Context) error
	Lead(ctx context.Context, work func(ctx context.Context, term uint64)) error
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
	Require(ctx context.Context, feature cluster.Feature) error
	Transfer(ctx context.Context, to cluster.NodeID) error

	Status() *cluster.Status
	Glance() cluster.Glance
	Why() []event.Reason
	Traffic() []cluster.Traffic
	Safeguards() cluster.Safeguards
	ClusterTime(ctx context.Context) clock.ClusterTime
	Inspect(ctx context.Context) (muster.Inspection, error)
}

// Member gives services access to the cluster member on which they run. Its methods start and stop all services, and
// collect their metrics and diagnostics.
type Member struct {
	Context         context.Context // ends when the node has stopped
	Node            Node
	Store           *kv.Store
	Changes         *wait.Changes  // notified after each change of Store
	Guard           *compare.Guard // of the node
	DataDir         string
	FS              fsys.FS     // holds DataDir and the other files of services; nil: fsys.OS
	Clock           clock.Clock // the wall clock
	Log             *slog.Logger
	RequestTimeout  time.Duration
	ElectionTimeout time.Duration

	// StampTime returns the timestamp for a proposed command while backups are on. The service for backups sets it.
	StampTime func(context.Context) time.Time

	// AutoRestoreProblem is why this member could not restore the cluster by itself after a loss, or nil. Package
	// founding sets it, and the service for backups reports it.
	AutoRestoreProblem atomic.Pointer[event.Reason]

	// Services lists the member's services. It must be complete before any method is called.
	Services []Service

	running sync.WaitGroup
}

// Files returns the member's file system.
func (m *Member) Files() fsys.FS { return cmp.Or(m.FS, fsys.OS) }

// AddRoutes adds the routes of all services to h.
func (m *Member) AddRoutes(h *admin.Handler) {
	for _, s := range m.Services {
		for pattern, f := range s.Routes {
			h.Handle(pattern, f)
		}
	}
}

// Start registers the handlers for requests from other members, and starts the loops of all services.
func (m *Member) Start(requests *muster.RequestMux) {
	for _, s := range m.Services {
		for requestType, h := range s.Requests {
			requests.Handle(requestType, h)
		}
		if s.Run != nil {
			m.running.Go(func() { s.Run(m.Context) })
		}
		if s.Lead != nil {
			lead := func(ctx context.Context, term uint64) {
				if m.AwaitJump(ctx) == nil {
					s.Lead(ctx, term)
				}
			}
			m.running.Go(func() { _ = m.Node.Lead(m.Context, lead) }) // it returns when the node stops
		}
	}
}

// AwaitJump waits until a restored cluster has raised its revision; see [kv.Store.JumpDue]. It returns an error if ctx
// ends or the node stops first.
func (m *Member) AwaitJump(ctx context.Context) error {
	if !m.Store.JumpDue() {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(m.Context, func() { cancel(muster.ErrStopped) })()
	if !m.Changes.Await(ctx, wait.NoTimeout, func() bool { return !m.Store.JumpDue() }) {
		return fmt.Errorf("%w: the restored cluster has not raised its revision yet", context.Cause(ctx))
	}
	return nil
}

// Flush calls the Flush function of each service.
func (m *Member) Flush(ctx context.Context) {
	for _, s := range m.Services {
		if s.Flush != nil {
			s.Flush(ctx)
		}
	}
}

// Close waits for the services' goroutines to exit, and then closes the services. Cancel m.Context first.
func (m *Member) Close() {
	m.running.Wait()
	for _, s := range m.Services {
		if s.Close != nil {
			s.Close()
		}
	}
}

// Why collects from all services the problems that `muster why` shows, each with its explanation.
func (m *Member) Why() (reasons []event.Reason) {
	for _, s := range m.Services {
		if s.Why != nil {
			reasons = append(reasons, s.Why()...)
		}
	}
	return reasons
}

// AdviseElection replaces the advice of each reason if the cluster has no leader; see [diagnose.AfterElection].
func (m *Member) AdviseElection(reasons []event.Reason) []event.Reason {
	if m.Node.Glance().Leader == 0 {
		diagnose.AfterElection(reasons)
	}
	return reasons
}

// Gauges reports the metrics of all services.
func (m *Member) Gauges(gauge Gauge) {
	for _, s := range m.Services {
		if s.Gauges != nil {
			s.Gauges(gauge)
		}
	}
}

// CheckData calls each service's CheckData function until one fails, and returns that error.
func (m *Member) CheckData() (err error) {
	for _, s := range m.Services {
		if s.CheckData != nil && err == nil {
			err = s.CheckData()
		}
	}
	return err
}

// CheckMembers calls each service's CheckMembers hook, and stops at the first error.
func (m *Member) CheckMembers(ctx context.Context) (err error) {
	for _, s := range m.Services {
		if s.CheckMembers != nil && err == nil {
			err = s.CheckMembers(ctx)
		}
	}
	return err
}

// Propose replicates a command of package kv. It returns the error of the node or of the store.
func Propose(ctx context.Context, node Node, timeout time.Duration, command []byte) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	result, err := node.Propose(ctx, command)
	if err != nil {
		return err
	}
	reply, ok := result.(kv.Reply)
	if !ok {
		return fmt.Errorf("the store returned the unexpected type %T", result)
	}
	return reply.Err
}
