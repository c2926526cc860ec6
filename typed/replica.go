package typed

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// Info describes the command that is being applied. It is the same on all members.
type Info struct {
	// Seq is the sequence number of the command: 1 for the first command of the cluster, and one
	// more for each that follows, including rejected ones. It can serve as a unique ID.
	Seq uint64

	// Time is the replicated time, in UTC. Each command is timestamped by the member that submits it, and Time is the
	// latest timestamp so far, including this command's. It never goes backward.
	//
	// A slow clock doesn't affect other members' commands. A clock more than a minute ahead of the others is ignored;
	// see [muster.Node.CommandTime]. If all clocks were wrong, see [Replica.ResetTime].
	Time time.Time

	// Version is the application version in effect for this command. It is the highest version that the cluster
	// required at the submission of any command up to this one, so all members support it. An upgraded program must
	// keep its old behavior until Version reaches the program's own version.
	Version int
}

// Replica is one member's copy of a replicated state. S is the state type, C the command type and R the result type.
// Its methods may be called concurrently, on any member.
type Replica[S, C, R any] struct {
	machine *machine[S, C, R]
	adapted statemachine.Machine

	node     atomic.Pointer[muster.Node]
	versions versionCheck
	attached chan struct{} // closed by Attach
	replayed atomic.Bool   // applyCommitted has succeeded
	caughtUp atomic.Bool   // catchUp has succeeded

	mu    sync.Mutex
	free  []*slot
	slots int // number of slots, free or in use
}

// Start is like [muster.Start], but builds the state machine from the function apply. The package documentation gives
// the rules for that function and its types. opt may be nil. To stop the replica, stop its [Replica.Node].
func Start[S, C, R any](
	ctx context.Context, cfg muster.Config, apply func(*S, C, Info) (R, error), opt *Options,
) (*Replica[S, C, R], error) {
	o := *cmp.Or(opt, &Options{})
	o.Logger = cmp.Or(o.Logger, cfg.Logger)
	if o.AppVersion != 0 && o.AppVersion != cfg.AppVersion {
		return nil, fmt.Errorf("%w: Options.AppVersion is %d, but Config.AppVersion is %d", muster.ErrConfig, o.AppVersion, cfg.AppVersion)
	}
	o.AppVersion = cfg.AppVersion
	r, err := newDetached(apply, o, o.Logger != cfg.Logger) // the node logs the warnings to cfg.Logger
	if err != nil {
		return nil, err
	}
	node, err := muster.Start(ctx, cfg, r.Machine())
	if err != nil {
		return nil, err
	}
	r.Attach(node)
	return r, nil
}

// New returns a replica without a node, for callers that start the node themselves, such as
// package mustertest. Start one node with [Replica.Machine], and pass it to [Replica.Attach].
// An error is a [muster.ErrConfig], and says what is wrong with the types or the options.
func New[S, C, R any](apply func(*S, C, Info) (R, error), opt *Options) (*Replica[S, C, R], error) {
	o := *cmp.Or(opt, &Options{})
	return newDetached(apply, o, o.Logger != nil) // the node logs the warnings too
}

// newDetached implements [New]. It logs the warnings of Check only if warn is set.
func newDetached[S, C, R any](apply func(*S, C, Info) (R, error), opt Options, warn bool) (*Replica[S, C, R], error) {
	p, err := newProgram(apply, opt)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	m := &machine[S, C, R]{program: p, session: binary.BigEndian.Uint64(id[:]), contents: newContents[S, R]()}
	m.failureHashes = rate.NewLimiter(failureHashRate, failureHashRate)
	m.waiters.signals = map[string]*signal{}
	m.reports.work = make(chan struct{}, 1)
	if err := p.states.rebuild(m.contents.state); err != nil {
		return nil, fmt.Errorf("%w: build the derived fields of the empty state: %w", muster.ErrConfig, err)
	}
	p.replayStarts.Store(&[]resultHashes{{}})
	warnings, _ := p.Check() // the node reports the error
	for i := 0; i < len(warnings) && warn; i++ {
		p.opt.Logger.Warn(warnings[i])
	}
	var memory statemachine.Memory = m
	if p.clone != nil {
		memory = cloningMachine[S, C, R]{m}
	}
	return &Replica[S, C, R]{machine: m, adapted: statemachine.InMemory(memory), attached: make(chan struct{})}, nil
}

// Machine returns the replica's state machine. It is a [statemachine.Hasher], and also a
// [statemachine.Capturer] if the state has a Clone method.
func (r *Replica[S, C, R]) Machine() statemachine.Machine { return r.adapted }

// Encode encodes the i'th test command, counting from 0, for use in mustertest.MachineTest.Command. The result carries
// the replica's application version and a timestamp i minutes into the year 2000. Encode is for tests only: it panics
// if the command can't be encoded, and its result must not be proposed.
func (r *Replica[S, C, R]) Encode(i int, command C) []byte {
	m := r.machine
	e := envelope{
		kind:    kindSession,
		program: m.opt.AppVersion,
		version: m.opt.AppVersion,
		time:    time.Date(2000, 1, 1, 0, i, 0, 0, time.UTC).UnixNano(),
		number:  uint64(i) + 1,
	}
	if err := m.encodeCommand(&e, &command); err != nil {
		panic("typed: " + err.Error())
	}
	return e.encode()
}

// Attach connects a replica created by [New] to the node that runs its state machine. Methods that need the node block
// until Attach is called. Attach panics if the replica already has a different node: each start of a node needs a new
// replica.
func (r *Replica[S, C, R]) Attach(node *muster.Node) {
	switch {
	case node == nil:
		panic("typed: Attach of a nil node")
	case r.node.CompareAndSwap(nil, node):
		close(r.attached)
		go r.machine.sendReports(node)
		go r.machine.wakeWhileDiffering(node)
		go r.ageKeys(node)
		go func() { // catch up now, so that a first Wait works even if the quorum is lost later
			if ctx := context.Background(); retry(ctx, func() error { return node.Ready(ctx) }) == nil {
				_ = r.applyCommitted(ctx) // after an error, the next caller tries again
			}
		}()
	case r.Node() != node:
		panic("typed: Attach of a second node; each start of a node needs a new Replica")
	}
}

// Node returns the replica's node, or nil before [Replica.Attach].
func (r *Replica[S, C, R]) Node() *muster.Node { return r.node.Load() }

func (r *Replica[S, C, R]) waitForNode(ctx context.Context) (*muster.Node, error) {
	if node := r.Node(); node != nil {
		return node, nil
	}
	select {
	case <-r.attached:
		return r.Node(), nil
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: Replica.Attach was not called: %w", muster.ErrNotMember, ctx.Err())
	}
}

// explain adds the reasons of Node.Why to an error of waiting for the cluster.
func (r *Replica[S, C, R]) explain(err error) error {
	if node := r.Node(); node != nil {
		return node.Explain(err)
	}
	return err
}

// Read performs a linearizable read: the state passed to the callback includes every command that any member applied
// before the call. Without a leader, Read waits until ctx ends, and returns a [*muster.WaitError] that says why. If it
// returns an error, the callback has not run. The callback must follow the rules of [Replica.ReadStale].
//
// A member whose state is known to differ from the majority's returns [muster.ErrStateDiffers].
func (r *Replica[S, C, R]) Read(ctx context.Context, read func(state *S)) error {
	if err := cmp.Or(r.catchUp(ctx), r.checkState()); err != nil {
		return r.explain(err)
	}
	r.ReadStale(read)
	return nil
}

// applyCommitted waits until the machine has applied everything that was committed before the call.
func (r *Replica[S, C, R]) applyCommitted(ctx context.Context) error {
	node, err := r.waitForNode(ctx)
	if err = cmp.Or(err, r.checkState()); err != nil {
		return err
	}
	if err := retry(ctx, func() error { _, err := node.ReadIndex(ctx); return err }); err != nil {
		return err
	}
	if held := r.machine.lastHeld.Load(); held != nil {
		if err := receive(ctx, node, held.done); err != nil {
			return err
		}
	}
	r.replayed.Store(true)
	return nil
}

// catchUp calls applyCommitted, and waits until members with an older version can no longer reject those commands.
func (r *Replica[S, C, R]) catchUp(ctx context.Context) error {
	if err := r.applyCommitted(ctx); err != nil {
		return err
	}
	reports := &r.machine.reports
	if err := reports.await(ctx, r.Node(), reports.lastUnreported()); err != nil && !errors.Is(err, errNoReport) {
		return err // older members may still dismiss that command
	}
	r.caughtUp.Store(true)
	return nil
}

// ReadStale calls read with this member's local state, without contacting other members. The state may be arbitrarily
// stale, but reflects every command that was successfully submitted to this replica. After a restart, it passes
// through the past while the log is replayed. On a witness, it is always empty. ReadStale is the only method that shows
// a state that is known to differ from the majority's; see [muster.Node.CheckState].
//
// No command is applied while the callback runs, so it should be quick, and must not call the replica or its node. It
// must not modify the state, and must copy any maps, slices and pointed-to values that it wants to keep.
func (r *Replica[S, C, R]) ReadStale(read func(state *S)) {
	r.machine.mu.RLock()
	defer r.machine.mu.RUnlock()
	read(r.machine.contents.state)
}
