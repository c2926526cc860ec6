// Package statehash hashes a node's state machine, to notice a state that differs from that of the other members, or
// from the node's own state before a restart (replay.go).
//
// The members compare their states in rounds. The leader appends a hash point to the log. Each member hashes its state
// when it has applied that entry, and sends the hash to all others. The response holds the receiver's hash if it has
// one, so the slower of two members completes their exchange. Package compare decides which member is wrong.
package statehash

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/statemachine"
)

const (
	// hashFactor is the minimum time between two state comparisons, as a multiple of the time that hashing takes.
	hashFactor = 100
	// idleRounds is the factor by which the interval between state comparisons grows while nothing is written.
	idleRounds = 30
)

// Node is the node whose state is hashed.
type Node interface {
	// Status returns the node's view of the cluster, which the caller must not modify.
	Status() cluster.Status
	// Term returns the term of an entry in the node's log.
	Term(index uint64) (uint64, error)
	// ProposeHashPoint proposes a log entry at which all members hash their state.
	ProposeHashPoint()
	// SendHash sends a hash to all other members in the background, and passes their responses to [Hashes.Receive].
	SendHash(own wire.StateHash)
}

// Captures runs work on point-in-time views of the state machine in the background, one at a time. Only the applier
// calls its methods.
type Captures interface {
	// Busy reports whether a point-in-time view of the state machine is in use.
	Busy() bool
	// Wait waits until no point-in-time view of the state machine is in use.
	Wait()
	// Use runs the callback in a new goroutine, and then closes state. If the callback fails, the node stops.
	Use(state io.Closer, use func() error)
}

// Config configures [Hashes].
type Config struct {
	Self     cluster.NodeID
	Features cluster.Features
	Interval time.Duration // between two rounds; 0 or less: nothing is hashed
	Machine  statemachine.Machine
	Node     Node
	Captures Captures
	Guard    *compare.Guard // is told which members are wrong
	Dir      *datadir.Dir
	Log      *slog.Logger

	// ServerCompares is true if the server compares the members and reports their differences, so Hashes reports none.
	ServerCompares bool
}

// Hashes computes a node's state machine hashes, saves them, and exchanges them with the other members.
type Hashes struct {
	cfg    Config
	newest atomic.Uint64 // index of the last hash point that was passed to the applier
	took   atomic.Int64  // time for the last hash, in nanoseconds
	rounds rounds
	replay replay

	unsavable atomic.Bool // see SetUnsavable

	// Owned by the applier.
	inline     bool // captured states have no Hash method
	summarizes bool // the state machine has returned a summary
}

// New returns the Hashes of a node that has not applied anything yet.
func New(cfg Config) *Hashes {
	return &Hashes{
		cfg:    cfg,
		rounds: rounds{self: cfg.Self, guard: cfg.Guard, byIndex: map[uint64]*round{}},
		replay: replay{changed: make(chan struct{}, 1)},
	}
}

// Enabled reports whether the state is hashed at all.
func (h *Hashes) Enabled() bool {
	_, ok := h.cfg.Machine.(statemachine.Hasher)
	return ok && h.cfg.Interval > 0
}

// SetUnsavable records whether the state machine has failed to write its last snapshot. While it has, this member
// exchanges no hashes with other members, and a replay that differs from its saved hashes only logs a warning.
//
// Correcting such a fault usually changes how the state is encoded, and so its hash. The corrected program would
// otherwise stop during the replay, or count as diverged from the members that are not corrected yet.
func (h *Hashes) SetUnsavable(unsavable bool) {
	if h.unsavable.Swap(unsavable) != unsavable {
		wait.Notify(h.replay.changed)
	}
}

// Run periodically compares the members' state hashes while this node is the leader, and logs any mismatch. It returns
// when ctx ends.
func (h *Hashes) Run(ctx context.Context) {
	var logged string
	idle := 0
	for wait.Sleep(ctx, max(h.cfg.Interval, hashFactor*time.Duration(h.took.Load()))) == nil {
		if why := h.WhyMembersDiffer(); len(why) == 0 {
			logged = ""
		} else if r := why[0]; logged != r.WayOut {
			logged = r.WayOut
			h.cfg.Log.Error(r.Text, "reason", r.Code, "way_out", r.WayOut)
		}
		st := h.cfg.Node.Status()
		index, complete := h.rounds.judge(st.Members)
		idle++
		// A wrong member serves nothing until it agrees in a later round, so the rounds continue in an idle cluster too.
		anyWrong := slices.ContainsFunc(st.Members, func(m cluster.MemberStatus) bool { return h.cfg.Guard.IsWrong(m.ID) })
		if st.Leader == h.cfg.Self && (index != st.Committed || !complete || anyWrong || idle >= idleRounds) {
			idle = 0
			h.cfg.Node.ProposeHashPoint()
		}
	}
}

// WhyMembersDiffer returns a reason if the states of the members are known to differ.
func (h *Hashes) WhyMembersDiffer() []event.Reason {
	if h.cfg.ServerCompares {
		return nil
	}
	st := h.cfg.Node.Status()
	if e, wrong := h.cfg.Guard.Evidence(h.cfg.Self); wrong && !h.Enabled() {
		return []event.Reason{diagnose.About(h.cfg.Self, "", diagnose.StateDiffersNotCompared(st.Self.Name, e.Index))}
	}
	return h.rounds.why(st.Members)
}

// NoteHashPoints records the index of the last hash point (an entry at which all members hash their state) among
// entries, which are about to be applied.
func (h *Hashes) NoteHashPoints(entries []*raftpb.Entry) {
	for _, e := range entries {
		if member.IsHashPoint(e) {
			h.newest.Store(e.GetIndex())
		}
	}
}

// AtHashPoint hashes the state. The applier calls it on reaching a log entry that tells all members to hash; index is
// that entry's index.
func (h *Hashes) AtHashPoint(index uint64) error {
	if !h.Enabled() || h.replay.closedByMachine || index < h.newest.Load() {
		return nil // a member that is catching up takes part only in the last round
	}
	if !h.inline && h.cfg.Captures.Busy() {
		return nil // this member misses the round
	}
	h.replay.unhashed = false
	job, err := h.begin()
	if err != nil {
		return hashError(index, err)
	}
	hashAndSend := func() error {
		summary, err := h.finish(job)
		if err != nil {
			return hashError(index, err)
		}
		h.record(h.cfg.Self, index, summary)
		if !h.unsavable.Load() {
			h.cfg.Node.SendHash(toWire(index, summary))
		}
		return nil
	}
	if job.captured == nil {
		return hashAndSend()
	}
	h.cfg.Captures.Use(job.captured, hashAndSend)
	return nil
}

// hashError converts a failure to hash the state into a fatal error for the node. It returns nil if the node can skip
// this hash and continue.
func hashError(index uint64, err error) error {
	if err == nil || errors.Is(err, statemachine.ErrUnsavable) {
		return nil
	}
	return fmt.Errorf("state machine: hash the state at index %d: %w", index, err)
}

// hashJob is a computation of the state's hash that has started but not finished.
type hashJob struct {
	began     time.Time
	summarize func() (statemachine.Summary, error)
	captured  io.Closer // is closed after summarize; if nil, no command may be applied until summarize has returned
}

// begin returns a job that hashes the state machine's current state. The applier calls it.
func (h *Hashes) begin() (hashJob, error) {
	began := time.Now()
	if summarize := Summarize(h.cfg.Machine); summarize != nil {
		h.summarizes = true
		return hashJob{began, summarize, io.NopCloser(nil)}, nil
	}
	if capturer, ok := h.cfg.Machine.(statemachine.Capturer); ok && !h.inline {
		state, err := capturer.Capture()
		if err != nil {
			return hashJob{}, fmt.Errorf("capture the state: %w", err)
		}
		if hasher, ok := state.(statemachine.Hasher); ok {
			return hashJob{time.Now(), SumOnly(hasher), state}, nil
		}
		if err := state.Close(); err != nil {
			return hashJob{}, fmt.Errorf("close a captured state: %w", err)
		}
		h.inline = true
	}
	return hashJob{time.Now(), SumOnly(h.cfg.Machine.(statemachine.Hasher)), nil}, nil
}

// finish computes the hash, and records how long that took.
func (h *Hashes) finish(job hashJob) (statemachine.Summary, error) {
	summary, err := job.summarize()
	h.took.Store(int64(time.Since(job.began)))
	return summary, err
}

// Receive records another member's state hash, provided that both members support the same features. It returns this
// member's hash at the same index, or the zero value if there is no comparable hash.
func (h *Hashes) Receive(from cluster.NodeID, features cluster.Features, hash wire.StateHash) wire.StateHash {
	if h.unsavable.Load() || len(features.Without(h.cfg.Features)) > 0 || len(h.cfg.Features.Without(features)) > 0 {
		return wire.StateHash{} // another version of the program may hash the same state differently
	}
	return h.record(from, hash.Index, statemachine.Summary{Sum: hash.Sum, Method: hash.Method, Compatible: hash.Compatible})
}

// record stores a member's state hash for a log index. It returns this member's hash at that index, or the zero value.
func (h *Hashes) record(from cluster.NodeID, index uint64, summary statemachine.Summary) wire.StateHash {
	own := h.rounds.add(from, index, summary)
	h.rounds.judge(h.cfg.Node.Status().Members)
	wait.Notify(h.replay.changed)
	return own
}
