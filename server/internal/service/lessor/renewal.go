package lessor

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
)

// Outcome is the outcome of a request about one lease. Members send each other these
// values, so they must not change.
type Outcome byte

const (
	Retry    Outcome = 0 // unknown; ask again later, possibly another member
	Found    Outcome = 1 // the lease exists, and was renewed if that was requested
	NotFound Outcome = 2
)

// Result is the result of a renewal for one lease.
type Result struct {
	Outcome Outcome
	TTL     int64 // in seconds, if the lease was renewed
}

// Renewal is a request to renew leases at the leader, in the form of a state machine without a goroutine. Its caller, a
// [Keeper] or the simulator, repeatedly calls [Renewal.Next] and performs the step that Next returns.
type Renewal struct {
	l    *Lessor
	term uint64
	ids  []int64

	round    confirmation               // of the quorum that was asked; zero before
	reset    *pb.LeaseCheckpointRequest // checkpoints that have to be reset
	resetSeq uint64
	results  []Result
}

// Step is what the caller of [Renewal.Next] has to do.
type Step int

const (
	// Confirm tells the caller to get a read index. The read index proves that the member
	// still leads. It need not be applied.
	Confirm Step = iota
	Propose      // propose the command and wait until it is committed
	Done         // read the results
)

// Leadership is what a member knows about its own role.
type Leadership struct {
	Term  uint64
	Leads bool
	// Outlook predicts the state of a lease after the member has applied its log; see [kv.Store.LeaseOutlook].
	Outlook func(id int64) kv.LeaseOutlook
}

// NewRenewal returns a request to renew the given leases while this member leads in
// term. If ids is empty, the request only confirms the leadership with a quorum, so
// that later renewals don't have to.
func (l *Lessor) NewRenewal(term uint64, ids []int64) *Renewal {
	return &Renewal{l: l, term: term, ids: ids}
}

// Next returns the caller's next step, given the member's current role. If the step is
// Propose, command is the command to propose. Call Next again only after the step has
// succeeded. Next returns an error if the member no longer leads in the renewal's
// term.
func (r *Renewal) Next(now Leadership) (s Step, command []byte, err error) {
	if !now.Leads || now.Term != r.term {
		return Done, nil, errNotLeader
	}
	if r.round.term == 0 {
		if len(r.ids) > 0 && r.renewAtOnce(now) {
			return Done, nil, nil
		}
		r.round = r.l.confirmationNow(r.term)
		return Confirm, nil, nil
	}
	r.l.confirm(r.round)
	proposed := r.reset != nil
	if proposed {
		r.noteReset(now)
	}
	r.results, r.reset, r.resetSeq = r.l.renew(r.term, r.ids)
	var uncounted []int64 // leases that have a checkpoint, and that the lessor has not taken over yet
	for i, id := range r.ids {
		o := now.Outlook(id)
		if r.results[i].Outcome == NotFound && o.Certain && o.Exists && o.Remaining != 0 {
			uncounted = append(uncounted, id)
		}
		r.results[i] = withOutlook(r.results[i], o)
	}
	if r.reset == nil && len(uncounted) > 0 {
		r.reset, r.resetSeq = r.l.renewEarly(r.term, uncounted)
	}
	if r.reset == nil || proposed {
		return Done, nil, nil
	}
	command, err = kv.EncodeLeaseCheckpoint(r.term, r.resetSeq, r.reset)
	return Propose, command, err
}

// renewAtOnce renews the leases without contacting a quorum, and reports whether that was possible for all of them.
func (r *Renewal) renewAtOnce(now Leadership) bool {
	r.results = r.l.renewAtOnce(r.term, r.ids)
	for i, result := range r.results {
		if withOutlook(result, now.Outlook(r.ids[i])) != result {
			return false
		}
	}
	return r.results != nil
}

// noteReset tells the lessor that the reset of the leases' checkpoints has been committed.
func (r *Renewal) noteReset(now Leadership) {
	r.l.wasReset(r.reset, r.resetSeq)
	for _, c := range r.reset.Checkpoints {
		if o := now.Outlook(c.ID); o.Certain && o.Exists { // the store may refuse the command
			r.l.LeaseNoted(o.Lease)
		}
	}
}

// withOutlook returns the final result of a lease renewal. r is the lessor's result, which reflects only the applied
// commands. o predicts the lease's state after the rest of the log.
//
// If the lessor didn't know the lease but o says that it exists, the renewal succeeds, because the lease will get its
// whole TTL when the lessor learns of it. This is correct only if the caller gets r before o. In the other order, the
// lessor might not know the lease because it expired between the two calls.
func withOutlook(r Result, o kv.LeaseOutlook) Result {
	switch {
	case !o.Certain:
		return Result{Outcome: Retry}
	case !o.Exists:
		return Result{Outcome: NotFound}
	case r.Outcome == Retry:
		return r
	case r.Outcome == NotFound && o.Remaining != 0:
		return Result{Outcome: Retry} // the checkpoint must be reset first
	}
	return Result{Found, o.TTL}
}

// AtOnce reports whether the leases were renewed without asking a quorum.
func (r *Renewal) AtOnce() bool { return r.round.term == 0 }

// Results returns one result per lease, in the same order as the IDs. If Next has just returned Propose, leases whose
// checkpoints must first be reset by that proposal have the outcome Retry.
func (r *Renewal) Results() []Result { return r.results }

// renewAtOnce renews leases without contacting a quorum. It changes nothing and
// returns nil if the leadership was not confirmed recently, or if any lease is
// unknown, has expired or has a checkpoint.
func (l *Lessor) renewAtOnce(term uint64, ids []int64) []Result {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases == nil || l.term != term || !l.isConfirmedLocked(term, l.maxAge) {
		return nil
	}
	l.readClockLocked()
	for _, id := range ids {
		if e := l.leases[id]; e == nil || l.isExpiredLocked(e) || e.hasCheckpoint() {
			return nil
		}
	}
	results, _, _ := l.renewLocked(ids)
	return results
}

// renew renews leases and returns one result per ID. The caller must have waited for a read index after the request
// arrived. Unknown leases get NotFound, as do all leases until the lessor has taken over in this term.
//
// A checkpointed lease is not renewed, and gets Retry. In that case renew also returns a command that clears the
// checkpoints, and its sequence number. The caller must propose the command, call wasReset, and try again.
func (l *Lessor) renew(term uint64, ids []int64) (results []Result, reset *pb.LeaseCheckpointRequest, seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases == nil || l.term != term {
		return slices.Repeat([]Result{{Outcome: NotFound}}, len(ids)), nil, 0
	}
	l.readClockLocked()
	return l.renewLocked(ids)
}

func (l *Lessor) renewLocked(ids []int64) (results []Result, reset *pb.LeaseCheckpointRequest, seq uint64) {
	results = make([]Result, len(ids))
	for i, id := range ids {
		e := l.leases[id]
		if e == nil {
			results[i].Outcome = NotFound
			continue
		}
		if l.isExpiredLocked(e) {
			continue // it will be revoked soon
		}
		l.extendLocked(e, e.ttl, i)
		if !e.hasCheckpoint() {
			results[i] = Result{Found, e.ttl}
			continue
		}
		if reset == nil {
			reset = &pb.LeaseCheckpointRequest{}
			l.seq++
		}
		reset.Checkpoints = append(reset.Checkpoints, &pb.LeaseCheckpoint{ID: id})
	}
	return results, reset, l.seq
}

// renewEarly handles renewals of checkpointed leases that reach a new leader before [Lessor.TakeOver]. It marks the
// leases to get their full TTL at the takeover. Like renew, it returns the command that clears their checkpoints. It
// returns nil if the term is stale or the takeover has already happened.
func (l *Lessor) renewEarly(term uint64, ids []int64) (reset *pb.LeaseCheckpointRequest, seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.leases != nil && l.term == term || term < l.renewedTerm {
		return nil, 0
	}
	if l.renewedEarly == nil || term != l.renewedTerm {
		l.renewedEarly, l.renewedTerm = map[int64]bool{}, term
	}
	reset = &pb.LeaseCheckpointRequest{}
	for _, id := range ids {
		l.renewedEarly[id] = true
		reset.Checkpoints = append(reset.Checkpoints, &pb.LeaseCheckpoint{ID: id})
	}
	l.seq++
	return reset, l.seq
}

func (l *Lessor) isExpiredLocked(e *lease) bool { return e.revoking || e.deadline <= l.now }

// hasCheckpoint reports whether a checkpoint of the lease's remaining TTL has been applied,
// or was proposed and may still be applied.
func (e *lease) hasCheckpoint() bool { return e.checkpoint != 0 || e.checkpointSeq != 0 }

// wasReset is called once the reset command returned by renew has been committed with sequence number seq. It forgets
// the affected leases' earlier checkpoints. Those can no longer take effect, because the store rejects out-of-order
// checkpoint commands.
func (l *Lessor) wasReset(reset *pb.LeaseCheckpointRequest, seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range reset.Checkpoints {
		if e := l.leases[c.ID]; e != nil && e.checkpointSeq < seq {
			e.checkpointSeq = 0
		}
	}
}
