package typed

import (
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/statemachine"
)

// machine is the statemachine.Memory of a Replica.
type machine[S, C, R any] struct {
	*program[S, C, R]
	session uint64 // the session of the Replica

	// Copies of contents.seq and contents.time, for callers that must not wait for mu.
	applied atomic.Uint64
	time    atomic.Int64

	// Only the goroutine that applies commands changes contents, so it reads them without mu.
	mu       sync.RWMutex
	contents contents[S, R]
	waiters  waiters
	readers  []*changeQueue[R] // one for each loop over Replica.Changes

	// keysMu lets a submission look up idempotency keys (contents.keys) without mu. Changing the keys needs both locks.
	// The application's code runs with mu held, but never with keysMu. So if that code submits a command by mistake, it
	// gets an error instead of a deadlock.
	keysMu sync.Mutex

	reports  reports
	disputed atomic.Pointer[dispute]   // the command at which the machine pauses, or nil
	lastHeld atomic.Pointer[heldEntry] // the newest entry that waits for the end of the pause, or nil

	// Only the goroutine that applies commands uses these fields.
	pause    pause
	command  C // memory for the command that is being applied
	returned R // memory for its result
	clones   cloneCheck

	failureHashes *rate.Limiter
}

// errForgotten is returned for a retry so late that the deduplication table may have dropped the earlier attempts.
var errForgotten = fmt.Errorf("%w: the retry came after the cluster had forgotten commands of that time", muster.ErrUnknownOutcome)

// Apply implements statemachine.Memory. The result of a command is an outcome or a *heldEntry.
func (m *machine[S, C, R]) Apply(data []byte) statemachine.Result {
	var e envelope
	var result statemachine.Result
	err := e.decode(data)
	switch {
	case errors.Is(err, errLaterFormat):
	case err != nil:
		return err
	case e.kind >= kindReport:
		err = m.applyReport(&e)
	case m.isPaused():
		return m.hold(e, nil)
	default:
		if result, err = m.applyEntry(&e); m.isPaused() {
			return m.hold(e, result)
		}
	}
	if err != nil {
		return statemachine.Stop(err)
	}
	return result
}

// applyEntry applies a log entry that changes the replicated state. An error means that the member must stop.
func (m *machine[S, C, R]) applyEntry(e *envelope) (statemachine.Result, error) {
	if e.version > m.opt.AppVersion {
		return nil, m.tooOld("the command", e.version)
	}
	if e.kind == kindResetTime {
		m.resetTime(e.time)
		return nil, nil
	}
	var zero C
	m.command = zero
	undecoded := m.decodeCommand(e, &m.command)
	if undecoded != nil && e.program <= m.opt.AppVersion {
		// Stop this member. The member that proposed the command will apply it, so skipping it would make them diverge.
		return nil, m.notUnderstood("a command", e.program, undecoded)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	o := m.applyOnce(e, undecoded)
	if e.kind == kindSession && e.session != m.session {
		return nil, nil // nobody waits here, so save the allocation
	}
	return o, nil
}

// applyOnce applies m.command unless it is a retry of a command that was already applied. If it is passed a decoding
// error, it rejects the command instead.
func (m *machine[S, C, R]) applyOnce(e *envelope, undecoded error) outcome[R] {
	c := &m.contents
	c.time, c.version = max(c.time, e.time), max(c.version, e.version)
	forgotten := c.sessions.forgotten
	if e.kind == kindKey {
		m.keysMu.Lock()
		c.keys.expire(c.time, e.window)
		m.keysMu.Unlock()
		if o, ok := m.findKey(e); ok {
			return o
		}
		forgotten = c.keys.forgotten
	} else if last := c.sessions.last(e.session, e.slot); e.number == last.number {
		return last.outcome
	} else if e.number < last.number {
		return outcome[R]{err: errForgotten} // a late retry: the Submit of this command has already returned
	}
	// The command is not in the deduplication tables, but they evict old entries. Refuse a retry whose first attempt
	// may have been evicted, rather than risk applying it twice. First attempts need no such check, because a member's
	// proposals stay in order and a retry can't overtake them.
	if e.retryAfter != 0 && e.retryAfter <= forgotten {
		return outcome[R]{err: errForgotten}
	}

	c.seq++
	value, rejected := m.call(c.info(), undecoded)
	if e.awaitsReport && e.program <= m.opt.AppVersion {
		m.reports.addUnreported(c.seq)
	}
	o := outcome[R]{seq: c.seq, isValue: true, value: value}
	if rejected != nil {
		o = outcome[R]{seq: c.seq, stored: rejected.store(), err: rejected}
		m.noteRejection(e, rejected)
	} else if !m.flatResults {
		// Encode the result now, because it may point into the state, which the next command changes.
		o = outcome[R]{seq: c.seq, stored: m.stored(o)}
	}
	m.returned = value
	c.results.add(c.seq, &m.returned, rejected != nil)
	if e.kind == kindKey {
		record := keyRecord{key: e.key, digest: e.digest, seq: c.seq, added: c.keys.elapsed}
		stored := m.stored(o)
		m.keysMu.Lock()
		c.keys.add(record, stored, e.maxKeys, m.opt.MaxResultBytes)
		c.keys.windows = c.keys.windows.with(keyWindow{e.ownWindow(), c.seq}, c.keys.forgotten)
		m.keysMu.Unlock()
	} else {
		c.sessions.add(e, o)
	}
	m.publish()
	m.wakeWaiters(value, rejected)
	if len(m.readers) > 0 && !m.isPaused() { // a disputed command may not have the outcome that it has here
		m.queueChange(e, o)
	}
	return o
}

// findKey returns the stored outcome of the command e if its idempotency key is known. Any goroutine may call it.
func (m *machine[S, C, R]) findKey(e *envelope) (outcome[R], bool) {
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	record, stored, ok := m.contents.keys.find(e.key)
	if ok && record.digest != e.digest {
		return outcome[R]{err: ErrKeyReused}, true
	}
	return outcome[R]{seq: record.seq, stored: stored}, ok
}

// call calls the apply function with m.command.
func (m *machine[S, C, R]) call(info Info, undecoded error) (result R, rejected *rejection) {
	defer func() {
		if p := recover(); p != nil {
			m.opt.Logger.Error("the apply function panicked", "seq", info.Seq, "panic", p, "stack", string(debug.Stack()))
			rejected = newRejection(fmt.Errorf("%w: %v", ErrPanicked, p))
		}
	}()
	if undecoded != nil {
		return result, newRejection(fmt.Errorf("%w: %w", ErrUnknownCommand, undecoded))
	}
	// Reject a command that needs a later application version than the cluster requires. An old version of the program
	// can submit such a command, for example by naming a new operation in a string. Old members reject it as unknown,
	// so new members must too.
	if needed := minVersion(&m.command); needed > info.Version {
		return result, newRejection(fmt.Errorf("%w: it needs application version %d", ErrUnknownCommand, needed))
	}
	result, err := m.apply(m.contents.state, m.command, info)
	if err != nil {
		rejected = newRejection(err)
	}
	return result, rejected
}

// publish updates the copies of the sequence number and the replicated time that other goroutines read without the
// lock.
func (m *machine[S, C, R]) publish() {
	m.applied.Store(m.contents.seq)
	m.time.Store(m.contents.time)
}

// Save implements statemachine.Memory.
func (m *machine[S, C, R]) Save(w io.Writer) error {
	if m.isPaused() {
		return errPaused
	}
	c := m.contents
	c.unreported = m.reports.save()
	return m.save(w, &c, 0)
}

// Load implements statemachine.Memory. After an error the machine is unchanged.
func (m *machine[S, C, R]) Load(r io.Reader) error {
	loaded, err := m.load(r)
	if err == nil {
		err = m.states.rebuild(loaded.state)
	}
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	m.contents = loaded
	m.replayStarts.Store(&[]resultHashes{{after: loaded.seq}})
	m.endPause()
	m.reports.load(loaded.seq, loaded.unreported)
	m.publish()
	m.waiters.wakeAll()
	m.reloadReaders()
	return nil
}
