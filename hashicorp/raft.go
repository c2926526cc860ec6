package hashicorp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
)

// Raft provides the methods of raft.Raft that depend on leadership. As in hashicorp/raft, Apply, ApplyLog, ApplyAll,
// Barrier and VerifyLeader work only on the leader. They block instead of returning a future. Any goroutine may call
// them, except that of the FSM.
//
// They return the errors of hashicorp/raft unwrapped, so comparisons with == keep working:
//
//   - raft.ErrNotLeader: this member is not the leader, or the term to which ctx limits the call has ended.
//   - raft.ErrEnqueueTimeout: the deadline of ctx has passed, or too many commands are waiting.
//   - raft.ErrRaftShutdown: the node has stopped.
//   - raft.ErrLeadershipLost: the term, ctx or the node has ended while the command was in the log.
//
// Other errors are those of [muster.Node.Propose]. Only after raft.ErrLeadershipLost may the command still be applied.
type Raft struct {
	node     *muster.Node
	leaderCh chan bool
	led      atomic.Pointer[term] // the last term that this member has led, or nil

	mu       sync.Mutex
	inFlight map[<-chan struct{}]bool // a channel for each call of ApplyLog or ApplyAll, closed when the call returns
}

// term is a term in which this member leads or has led.
type term struct {
	number uint64
	ctx    context.Context // has the values of the context of Node.Lead, and ends outcomeWait after it
}

const (
	// outcomeWait is how long pending calls keep waiting after this member has lost the leadership. In that time, the
	// member may learn from the new leader whether its commands were committed.
	outcomeWait = time.Second

	// pollInterval is the interval at which to poll the node for changes that have no notification.
	pollInterval = 2 * time.Millisecond
)

// NewRaft returns the Raft of a node that runs a [Machine]. Call it once for each node: it starts a goroutine, which
// ends when the node stops.
func NewRaft(node *muster.Node) *Raft {
	r := &Raft{node: node, leaderCh: make(chan bool, 1), inFlight: map[<-chan struct{}]bool{}}
	go func() { _ = node.Lead(context.Background(), r.lead) }() // the error is always ErrStopped
	return r
}

// lead is called each time this member becomes the leader, and returns when it loses leadership.
func (r *Raft) lead(ctx context.Context, number uint64) {
	calls, cancel := context.WithCancel(context.WithoutCancel(ctx))
	r.led.Store(&term{number, calls})
	r.notify(true)
	<-ctx.Done()
	r.notify(false)
	time.AfterFunc(outcomeWait, cancel)
}

func (r *Raft) notify(leads bool) {
	select {
	case <-r.leaderCh:
	default:
	}
	r.leaderCh <- leads
}

// LeaderCh returns a channel that delivers true when this member has become the leader and has applied the commands of
// earlier terms, and false when it no longer leads. As in hashicorp/raft, a new value replaces an unread one.
func (r *Raft) LeaderCh() <-chan bool { return r.leaderCh }

// State returns this member's role. A partitioned leader still reports raft.Leader for a while; see
// [Raft.VerifyLeader].
func (r *Raft) State() raft.RaftState {
	switch _, err := r.leads(); {
	case err == nil:
		return raft.Leader
	case errors.Is(err, muster.ErrStopped):
		return raft.Shutdown
	case r.node.Status().State == "candidate":
		return raft.Candidate
	}
	return raft.Follower
}

// LeaderWithID returns the peer address and the Config.Name of the leader, or empty strings if none is known.
func (r *Raft) LeaderWithID() (raft.ServerAddress, raft.ServerID) {
	status := r.node.Status()
	leader, _ := status.Member(status.Leader)
	return raft.ServerAddress(leader.PeerAddr), raft.ServerID(leader.Name)
}

// Apply replicates a command, and returns when this member's FSM has applied it. The command is never forwarded: this
// member appends it as the leader of the current term, or it is not applied. With a context from [Raft.Barrier] or
// [muster.Node.Lead], the command is limited to the term of that context.
func (r *Raft) Apply(ctx context.Context, data []byte) (Result, error) {
	return r.ApplyLog(ctx, raft.Log{Data: data})
}

// ApplyLog is like [Raft.Apply] for log.Data, and also passes log.Extensions to the FSM.
func (r *Raft) ApplyLog(ctx context.Context, log raft.Log) (result Result, err error) {
	defer r.beginApply()()
	_, err = r.asLeader(ctx, func(ctx context.Context, _ *term) error {
		result, err = ApplyLog(ctx, r.node, log)
		return err
	})
	return result, err
}

// ApplyAll is like [Raft.ApplyLog] for many commands, which it applies in order and in one term. Use it in place of a
// loop that calls raft's Apply or ApplyLog and then waits for the futures. It returns an outcome for each command, and
// the first error among them. A command after a failed one has the error raft.ErrLeadershipLost if it may be applied,
// and muster.ErrSkipped otherwise. After any error, check the outcomes: earlier commands may have been applied.
func (r *Raft) ApplyAll(ctx context.Context, logs []raft.Log) (outcomes []muster.Outcome[Result], err error) {
	if len(logs) == 0 {
		return nil, nil
	}
	defer r.beginApply()()
	_, err = r.asLeader(ctx, func(ctx context.Context, _ *term) error {
		outcomes, err = ApplyAll(ctx, r.node, logs)
		return err
	})
	if outcomes == nil {
		return notApplied(len(logs), err), err
	}
	for i, o := range outcomes {
		if o.Err != nil && !errors.Is(o.Err, muster.ErrSkipped) {
			outcomes[i].Err = err
		}
	}
	return outcomes, err
}

// beginApply makes [Raft.Barrier] wait until the returned function is called.
func (r *Raft) beginApply() (end func()) {
	done := make(chan struct{})
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight[done] = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.inFlight, done)
		close(done)
	}
}

// VerifyLeader returns nil if a quorum confirms that this member leads. Unlike in hashicorp/raft, it also waits until
// the FSM has applied all committed commands, so a read of the FSM after it is linearizable.
func (r *Raft) VerifyLeader(ctx context.Context) error {
	_, err := r.asLeader(ctx, r.confirm)
	return err
}

// barrierKey is the context key under which Barrier stores the current Raft term.
type barrierKey struct{ node *muster.Node }

// Barrier is like [Raft.VerifyLeader], but also waits for all earlier calls to [Raft.Apply], and for any uncommitted
// commands in the log. It writes nothing to the log.
//
// The returned context restricts r's Apply, ApplyLog, ApplyAll and VerifyLeader methods to the current term. Use it for
// a command that depends on a read of the FSM. Otherwise this member could lose and regain leadership after the read,
// and the command would follow writes that the read did not see. On error, Barrier returns ctx unchanged.
func (r *Raft) Barrier(ctx context.Context) (context.Context, error) {
	r.mu.Lock()
	earlier := maps.Clone(r.inFlight)
	r.mu.Unlock()
	anyTerm := context.WithValue(ctx, barrierKey{r.node}, nil) // a retry may pass the context of an earlier barrier
	t, err := r.asLeader(anyTerm, func(ctx context.Context, t *term) error {
		for done := range earlier {
			select {
			case <-done:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		// Also wait for abandoned commands that are still on their way to the log. Once Alive returns, the node has
		// appended or discarded all of them, so call it before reading the last log index.
		if err := r.node.Alive(ctx); err != nil {
			return err
		}
		last := r.node.Status().Last
		for {
			if err := r.confirm(ctx, t); err != nil || r.node.Glance().Applied >= last {
				return err
			}
			time.Sleep(pollInterval)
		}
	})
	if err != nil {
		return ctx, err
	}
	return context.WithValue(ctx, barrierKey{r.node}, t), nil
}

// confirm waits until a quorum has confirmed that this member leads in t, and the FSM has all committed commands.
func (r *Raft) confirm(ctx context.Context, t *term) error {
	if _, err := r.node.ReadIndex(ctx); err != nil {
		return err
	}
	// Check that this member still leads in the same term, because ReadIndex also succeeds on a follower.
	if number, _ := r.leads(); number != t.number {
		return muster.ErrNotLeader
	}
	return nil
}

// leads returns the term in which this member believes that it leads, or 0 and an error.
func (r *Raft) leads() (uint64, error) {
	select {
	case <-r.node.Done():
		return 0, muster.ErrStopped
	default:
	}
	if g := r.node.Glance(); g.Leader != 0 && g.Leader == g.Self {
		return g.Term, nil
	}
	return 0, muster.ErrNotLeader
}

// awaitTerm returns the leadership term in which a call is to run. On a new leader, it waits until Node.Lead has
// started its callback for that term.
func (r *Raft) awaitTerm(ctx context.Context) (*term, error) {
	want, _ := r.leads()
	if t, ok := ctx.Value(barrierKey{r.node}).(*term); ok {
		want = t.number
	}
	for {
		number, err := r.leads()
		switch t := r.led.Load(); {
		case err != nil:
			return nil, err
		case number != want:
			return nil, muster.ErrNotLeader
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case t != nil && t.number == want:
			return t, nil
		}
		time.Sleep(pollInterval)
	}
}

// asLeader runs the callback within this member's current term as leader, and returns that term. Errors are converted
// to those listed under [Raft]. Losing leadership midway is safe: proposals made with the callback's context are
// appended in that term or not at all.
func (r *Raft) asLeader(ctx context.Context, call func(context.Context, *term) error) (*term, error) {
	t, err := r.awaitTerm(ctx)
	if err == nil {
		limited, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(t.ctx, cancel)()
		err = call(termContext{limited, t}, t)
	}
	is := func(target error) bool { return errors.Is(err, target) }
	switch {
	case is(muster.ErrUnknownOutcome) && (is(muster.ErrInCallback) || is(errOtherMachine)):
		err = fmt.Errorf("%w: %w", raft.ErrLeadershipLost, err) // the text explains a mistake in the program
	case is(muster.ErrUnknownOutcome):
		err = raft.ErrLeadershipLost
	case is(muster.ErrStopped):
		err = raft.ErrRaftShutdown
	case is(muster.ErrOverloaded), is(context.DeadlineExceeded):
		err = raft.ErrEnqueueTimeout
	case is(muster.ErrNotLeader), is(context.Canceled) && ctx.Err() == nil:
		err = raft.ErrNotLeader
	}
	return t, err
}

// termContext is a caller's context that also carries the term in which this member leads, so that Node.Propose limits
// commands to that term. If the caller's context already carries a term, which may be an earlier one, that term takes
// precedence.
type termContext struct {
	context.Context
	term *term
}

func (c termContext) Value(key any) any {
	if value := c.Context.Value(key); value != nil {
		return value
	}
	return c.term.ctx.Value(key)
}
