package typed

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/musterhq/muster"
)

// Wait calls done with this member's state, at once and then after changes, until done returns
// true. Several commands may be applied between two calls. The rules of [Replica.ReadStale] apply
// to done. Errors: [muster.ErrStopped], and the error of ctx.
//
// Each command wakes each call of Wait. For many calls at once, such as long polls, use [Replica.WaitFor].
func (r *Replica[S, C, R]) Wait(ctx context.Context, done func(state *S) bool) error {
	return r.wait(ctx, subject{all: true}, done)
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
	return r.wait(ctx, subject{topic: topic}, done)
}

// topical is a state with the method Topics, which [Replica.WaitFor] needs.
type topical[C, R any] interface{ Topics(C, R) []string }

func (r *Replica[S, C, R]) wait(ctx context.Context, about subject, done func(*S) bool) error {
	node, err := r.waitForNode(ctx)
	if err == nil && node.Status().Self.IsWitness() {
		return muster.ErrWitness
	}
	for waiters := &r.machine.waiters; err == nil && ctx.Err() == nil; {
		var s *signal
		r.ReadStale(func(state *S) {
			if !done(state) {
				s = waiters.add(about) // before the next command can be applied
			}
		})
		if s == nil {
			return nil
		}
		if err = receive(ctx, node, s.changed); err != nil {
			waiters.remove(about, s)
		}
	}
	if err != nil {
		return err
	}
	return ctx.Err()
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
	if m.waiters.count.Load() == 0 {
		return
	}
	defer func() {
		if p := recover(); p != nil {
			m.opt.Logger.Error("the Topics method panicked", "seq", m.contents.seq, "panic", p)
			m.waiters.wakeAll()
		}
	}()
	m.waiters.wake(subject{all: true})
	if rejected != nil && rejected.cause == causePanic {
		m.waiters.wakeAll()
	}
	if state, ok := any(m.contents.state).(topical[C, R]); ok && rejected == nil && m.waiters.count.Load() > 0 {
		for _, topic := range state.Topics(m.command, result) {
			m.waiters.wake(subject{topic: topic})
		}
	}
}

// subject is what a caller waits for: all commands, or those about a topic.
type subject struct {
	all   bool
	topic string
}

// signal wakes the callers that wait for the same thing: any command (Wait), or a command about one topic (WaitFor).
type signal struct {
	changed chan struct{}
	callers int
}

// waiters holds the calls of Wait and WaitFor.
type waiters struct {
	mu      sync.Mutex
	signals map[subject]*signal
	count   atomic.Int64 // len(signals)
}

func (w *waiters) unlock() {
	w.count.Store(int64(len(w.signals)))
	w.mu.Unlock()
}

func (w *waiters) add(about subject) *signal {
	w.mu.Lock()
	defer w.unlock()
	s := w.signals[about]
	if s == nil {
		if w.signals == nil {
			w.signals = map[subject]*signal{}
		}
		s = &signal{changed: make(chan struct{})}
		w.signals[about] = s
	}
	s.callers++
	return s
}

// remove removes a caller that has stopped waiting.
func (w *waiters) remove(about subject, s *signal) {
	w.mu.Lock()
	defer w.unlock()
	if s.callers--; s.callers == 0 && w.signals[about] == s {
		delete(w.signals, about)
	}
}

func (w *waiters) wake(about subject) {
	w.mu.Lock()
	defer w.unlock()
	if s := w.signals[about]; s != nil {
		close(s.changed)
		delete(w.signals, about)
	}
}

func (w *waiters) wakeAll() {
	w.mu.Lock()
	defer w.unlock()
	for _, s := range w.signals {
		close(s.changed)
	}
	w.signals = nil
}
