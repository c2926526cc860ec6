package typed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"

	"github.com/musterhq/muster"
)

// Wait calls done with this member's state, and again after changes, until done returns true. Several commands may be
// applied between two calls. The rules of [Replica.ReadStale] apply to done.
// Errors: [muster.ErrStopped], [muster.ErrWitness], [muster.ErrStateDiffers], and the error of ctx. While the member
// has no leader, a [*muster.WaitError] wraps the error of ctx, and says why.
//
// The state is never older than what was committed when the node started, so done doesn't see the replay of the log
// after a restart. For that, Wait blocks until the member has reached a leader once. From then on it needs no quorum,
// and the state may lag behind the cluster's.
//
// Each command wakes each call of Wait. For many calls at once, such as long polls, use [Replica.WaitFor].
func (r *Replica[S, C, R]) Wait(ctx context.Context, done func(state *S) bool) error {
	return r.wait(ctx, anyCommand, done)
}

// WaitFor is like [Replica.Wait], but only the commands about a topic wake it, so it costs the other commands
// nothing. A topic is any string, such as the name of a client. The state must have this method:
//
//	func (s *State) Topics(command Command, result Result) []string
//
// Topics is called after the apply function has accepted a command, if anybody waits. It must not change the state.
// A snapshot or a panic of the apply function wakes all callers. Without the method, WaitFor returns
// [muster.ErrConfig].
func (r *Replica[S, C, R]) WaitFor(ctx context.Context, topic string, done func(state *S) bool) error {
	if _, ok := any((*S)(nil)).(topical[C, R]); !ok {
		return fmt.Errorf("%w: WaitFor needs the method Topics(%v, %v) []string of *%v",
			muster.ErrConfig, reflect.TypeFor[C](), reflect.TypeFor[R](), reflect.TypeFor[S]())
	}
	return r.wait(ctx, topic, done)
}

// topical is a state with the method Topics, which [Replica.WaitFor] needs.
type topical[C, R any] interface{ Topics(C, R) []string }

func (r *Replica[S, C, R]) wait(ctx context.Context, topic string, done func(*S) bool) error {
	node, err := r.awaitReplay(ctx)
	for waiters := &r.machine.waiters; err == nil && ctx.Err() == nil; {
		if err := r.checkState(); err != nil {
			return err
		}
		var s *signal
		r.ReadStale(func(state *S) {
			if !done(state) {
				s = waiters.add(topic) // before the next command can be applied
			}
		})
		if s == nil {
			return nil
		}
		if err = receive(ctx, node, s.changed); err != nil {
			waiters.remove(topic, s)
		}
	}
	return r.explainIfLeaderless(cmp.Or(err, ctx.Err()))
}

// explainIfLeaderless is like explain, for a call that has waited for a command. While there is a leader, the reasons
// of Node.Why don't say why no command came.
func (r *Replica[S, C, R]) explainIfLeaderless(err error) error {
	if node := r.Node(); node != nil && node.Glance().Leader == 0 {
		return node.Explain(err)
	}
	return err
}

// awaitReplay waits until the machine has applied everything that was committed when the node started.
func (r *Replica[S, C, R]) awaitReplay(ctx context.Context) (*muster.Node, error) {
	if r.replayed.Load() {
		return r.Node(), nil
	}
	err := r.applyCommitted(ctx)
	return r.Node(), r.explain(err)
}

// receive waits for c. It returns an error if ctx ends or the node stops first.
func receive[T any](ctx context.Context, node *muster.Node, c <-chan T) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-node.Done():
		return errors.Join(muster.ErrStopped, node.Err())
	}
}

// wakeWaiters wakes the callers that wait for m.command, which has been applied. The caller holds mu.
func (m *machine[S, C, R]) wakeWaiters(result R, rejected *rejection) {
	if !m.waiters.used || !m.waiters.wake(anyCommand) {
		return
	}
	defer func() {
		if p := recover(); p != nil {
			m.opt.Logger.Error("the Topics method panicked", "seq", m.contents.seq, "panic", p)
			m.waiters.wakeAll()
		}
	}()
	if rejected != nil && rejected.cause == causePanic {
		m.waiters.wakeAll()
	}
	if state, ok := any(m.contents.state).(topical[C, R]); ok && rejected == nil {
		for _, topic := range state.Topics(m.command, result) {
			m.waiters.wake(topic)
		}
	}
}

// anyCommand is the topic that [Replica.Wait] uses, and every command wakes it. A collision with a program's WaitFor
// topic would only cause extra wake-ups.
const anyCommand = "\x00any command"

// signal wakes the callers that wait for the same topic.
type signal struct {
	changed chan struct{}
	callers int
}

// waiters holds the calls of Wait and WaitFor.
type waiters struct {
	mu      sync.Mutex
	signals map[string]*signal
	used    bool // add was called; its callers hold the machine's lock, so commands read this without mu
}

func (w *waiters) add(topic string) *signal {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.signals[topic]
	if s == nil {
		s = &signal{changed: make(chan struct{})}
		w.signals[topic] = s
	}
	s.callers++
	w.used = true
	return s
}

// remove removes a caller that has stopped waiting.
func (w *waiters) remove(topic string, s *signal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s.callers--; s.callers == 0 && w.signals[topic] == s {
		delete(w.signals, topic)
	}
}

// wake wakes the callers waiting on topic, and reports whether any other topic has waiters.
func (w *waiters) wake(topic string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.signals[topic]; s != nil {
		close(s.changed)
		delete(w.signals, topic)
	}
	return len(w.signals) > 0
}

func (w *waiters) wakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, s := range w.signals {
		close(s.changed)
	}
	w.signals = map[string]*signal{}
}
