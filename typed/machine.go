package typed

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/statemachine"
)

// machine is the statemachine.Memory of a Replica.
type machine[S, C, R any] struct {
	*program[S, C, R]
	session uint64        // the session of the Replica
	applied atomic.Uint64 // contents.seq, for callers that must not wait for mu

	// Only the goroutine that applies commands changes contents, so it reads them without mu.
	mu       sync.RWMutex
	contents contents[S, R]
	changed  atomic.Pointer[chan struct{}] // closed at the next change; nil if nobody waits

	// A change of contents.keys needs keysMu as well as mu. keysMu is never held while the application's
	// code runs, so that a submission from that code gets an error instead of a deadlock.
	keysMu sync.Mutex

	command     C // memory for the command that is being applied
	warnedClock time.Time
}

// response is the result of machine.Apply.
type response[R any] struct {
	outcome outcome[R]
	err     error // if not nil, it replaces outcome
}

// errForgotten is the response to a retry whose earlier attempts may have been forgotten.
var errForgotten = errors.New("the retry came after the cluster had forgotten commands of that time")

// Apply implements statemachine.Memory.
func (m *machine[S, C, R]) Apply(data []byte) statemachine.Result {
	var e envelope
	switch err := e.decode(data); {
	case errors.Is(err, errLaterFormat):
		return statemachine.Stop(err)
	case err != nil:
		return err
	case e.version > m.opt.AppVersion:
		return statemachine.Stop(m.tooOld("the command", e.version))
	}
	var zero C
	m.command = zero
	if err := m.commands.decodeAll(e.command, &m.command); err != nil {
		// Skipping the command would make the states differ: the member that has submitted it applies it.
		return statemachine.Stop(m.notUnderstood("a command", e.program, err))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	r, err := m.applyOnce(&e)
	switch {
	case err != nil:
		return statemachine.Stop(m.notUnderstood("a command", e.program, err))
	case e.kind == kindSession && e.session != m.session:
		return nil // nobody waits here, so save the allocation
	}
	return r
}

// applyOnce applies m.command unless it is a repetition. An error means that the member must stop.
func (m *machine[S, C, R]) applyOnce(e *envelope) (response[R], error) {
	c := &m.contents
	m.advance(e)
	forgotten := c.sessions.forgotten
	if e.kind == kindKey {
		m.keysMu.Lock()
		c.keys.expire(c.time, e.window)
		m.keysMu.Unlock()
		if r, ok := m.findKey(e); ok {
			return r, nil
		}
		forgotten = c.keys.forgotten
	} else if last := c.sessions.last(e.session, e.slot); e.number == last.number {
		return response[R]{outcome: last.outcome}, nil
	} else if e.number < last.number {
		return response[R]{err: errForgotten}, nil // a late retry: the Submit of this command has already returned
	}
	// The command is in neither table, so it is new, with one exception. If it is a retry, and the tables
	// have dropped a command that was applied since the first attempt, the dropped command may be this one.
	// A first attempt needs no such check. It can't come after its retry, because a member's proposals keep
	// their order in the log.
	if e.retryAfter != 0 && e.retryAfter <= forgotten {
		return response[R]{err: errForgotten}, nil
	}

	c.seq++
	value, rejected := m.call(Info{Seq: c.seq, Time: time.Unix(0, c.time).UTC(), Version: c.version})
	r := response[R]{outcome: outcome[R]{isValue: true, value: value}}
	if rejected != nil {
		if e.program > m.opt.AppVersion && (errors.Is(rejected.err, ErrUnknownCommand) || errors.Is(rejected.err, ErrPanicked)) {
			return r, rejected.err
		}
		r = response[R]{outcome: outcome[R]{stored: rejected.store()}, err: rejected}
	} else if !m.flatResults {
		// The result may refer to the state, which the next command changes.
		r.outcome = outcome[R]{stored: m.stored(r.outcome)}
	}
	if e.kind == kindKey {
		record := keyRecord{key: e.key, digest: e.digest, seq: c.seq, added: c.keys.elapsed}
		stored := m.stored(r.outcome)
		m.keysMu.Lock()
		c.keys.add(record, stored, e.maxKeys, m.opt.MaxResultBytes)
		m.keysMu.Unlock()
	} else {
		c.sessions.add(e, c.seq, r.outcome)
	}
	m.publish()
	return r, nil
}

// findKey returns the response to e if its key is known. Any goroutine may call it.
func (m *machine[S, C, R]) findKey(e *envelope) (response[R], bool) {
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	record, stored, ok := m.contents.keys.find(e.key)
	if ok && record.digest != e.digest {
		return response[R]{err: ErrKeyReused}, true
	}
	return response[R]{outcome: outcome[R]{stored: stored}}, ok
}

// maxClockSkew is the difference between a member's clock and the replicated time above which a warning is logged.
const maxClockSkew = time.Minute

// advance moves the replicated time and version forward to those of e.
func (m *machine[S, C, R]) advance(e *envelope) {
	c := &m.contents
	c.time, c.version = max(c.time, e.time), max(c.version, e.version)
	if e.time >= c.time-int64(maxClockSkew) {
		return
	}
	// The command may be old, so only the local clock can tell whether a clock is wrong.
	now := time.Now()
	if ahead := time.Unix(0, c.time).Sub(now); ahead > maxClockSkew && now.Sub(m.warnedClock) > time.Hour {
		m.warnedClock = now
		m.opt.Logger.Warn("the replicated time is ahead of this member's clock; check the clocks of all members", "ahead", ahead)
	}
}

// call calls the apply function with m.command.
func (m *machine[S, C, R]) call(info Info) (result R, rejected *rejection) {
	defer func() {
		if p := recover(); p != nil {
			m.opt.Logger.Error("the apply function panicked", "seq", info.Seq, "panic", p, "stack", string(debug.Stack()))
			rejected = newRejection(fmt.Errorf("%w: %v", ErrPanicked, p))
		}
	}()
	// An earlier version of the program can submit a command that only a later version knows, for example
	// by naming an operation in a string. The earlier version rejects the command, so this version must too.
	if needed := minVersion(&m.command); needed > info.Version {
		return result, newRejection(fmt.Errorf("%w: it needs application version %d", ErrUnknownCommand, needed))
	}
	result, err := m.apply(m.contents.state, m.command, info)
	if err != nil {
		rejected = newRejection(err)
	}
	return result, rejected
}

// publish wakes the callers that wait for a change of the contents. The caller holds mu.
func (m *machine[S, C, R]) publish() {
	m.applied.Store(m.contents.seq)
	if m.changed.Load() != nil {
		close(*m.changed.Swap(nil))
	}
}

// check returns nil if done returns true for the state, and otherwise a channel that is closed at
// the next change.
func (m *machine[S, C, R]) check(done func(*S) bool) <-chan struct{} {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if done(m.contents.state) {
		return nil
	}
	m.changed.CompareAndSwap(nil, new(make(chan struct{})))
	return *m.changed.Load()
}

// Save implements statemachine.Memory.
func (m *machine[S, C, R]) Save(w io.Writer) error { return m.save(w, &m.contents) }

// Load implements statemachine.Memory.
func (m *machine[S, C, R]) Load(r io.Reader) error {
	var data bytes.Buffer
	if _, err := data.ReadFrom(r); err != nil {
		return err
	}
	loaded, err := m.load(data.Bytes())
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	m.contents = loaded
	m.publish()
	return nil
}

// Hash implements statemachine.Hasher.
func (m *machine[S, C, R]) Hash() (uint64, error) {
	if m.clone != nil {
		return m.hash(&m.contents, unlimited) // must equal the hash of a copy
	}
	return m.hash(&m.contents, pauseBudget)
}

// cloningMachine is a machine whose state has a Clone method.
type cloningMachine[S, C, R any] struct{ *machine[S, C, R] }

// Capture implements statemachine.MemoryCapturer.
func (m cloningMachine[S, C, R]) Capture() statemachine.Saver {
	m.mu.Lock() // cloning a copy-on-write structure changes the original
	defer m.mu.Unlock()
	c := m.contents
	c.state, c.sessions, c.keys.positions = m.clone(c.state), c.sessions.clone(), nil
	return &captured[S, C, R]{m.program, c}
}
