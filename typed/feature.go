package typed

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
)

// Feature is the cluster feature that enables this package's lossless binary encoding, which muster 0.3.0 lacks. A new
// cluster enables it before its first command. A cluster created by 0.3.0 keeps using JSON, so that it can be
// downgraded, until it meets a value that JSON can't preserve. To switch such a cluster to the faster encoding earlier,
// pass Feature to [muster.Node.Require].
const Feature cluster.Feature = "muster/typed-format-2"

// formatChoice decides whether commands and snapshots use format 1 (JSON) or format 2 (package exact).
type formatChoice struct {
	required atomic.Bool // the cluster is known to require Feature
	always   bool        // JSON can't encode the types, so no member can run them on muster 0.3.0
	node     atomic.Pointer[muster.Node]
	checks   rate.Sometimes // limits how often a command calls isRequired

	requiring sync.Once
	tried     chan struct{} // closed after the first attempt of requireSoon
}

// isRequired reports whether the cluster requires [Feature], which guarantees that all members support the binary
// encoding. It is too slow to call for each command.
func (f *formatChoice) isRequired() bool {
	if node := f.node.Load(); node != nil && !f.required.Load() && node.Status().Guarantees(Feature) {
		f.required.Store(true)
	}
	return f.required.Load()
}

func (f *formatChoice) require(ctx context.Context) error {
	if f.isRequired() {
		return nil
	}
	err := retry(ctx, func() error { return f.node.Load().Require(ctx, Feature) })
	if err == nil {
		f.required.Store(true)
	}
	return err
}

const (
	requireInterval = 5 * time.Second // between two attempts to require Feature
	// firstCommandDelay limits how long a cluster's first command waits for the binary encoding ([Feature]) to be
	// enabled, which can't happen while a member is down.
	firstCommandDelay = 500 * time.Millisecond
)

// requireSoon starts a goroutine that enables the binary encoding ([Feature]) for the cluster, as soon as all members
// are up and support it. It does nothing until the replica's node is set.
func (f *formatChoice) requireSoon() {
	node := f.node.Load()
	if node == nil {
		return
	}
	attempt := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), requireInterval)
		defer cancel()
		return f.require(ctx)
	}
	f.requiring.Do(func() {
		f.tried = make(chan struct{})
		go func() {
			err := attempt()
			close(f.tried)
			for err != nil && receive(context.Background(), node, time.After(requireInterval)) == nil {
				err = attempt()
			}
		}()
	})
}

// chooseFormat ensures that all members can decode e. It either re-encodes e as JSON (format 1), or enables the binary
// encoding ([Feature]) for the whole cluster. It is called only until Feature is known to be enabled.
func (r *Replica[S, C, R]) chooseFormat(ctx context.Context, e *envelope, command *C) error {
	m := r.machine
	if m.applied.Load() == 0 {
		m.format.requireSoon()
		select {
		case <-m.format.tried:
		case <-time.After(firstCommandDelay):
		case <-ctx.Done():
		}
	}
	m.format.checks.Do(func() { m.format.isRequired() })
	if !e.exact || m.format.required.Load() {
		return nil
	}
	var old envelope
	loss := m.encodeCommand(&old, command)
	if loss == nil {
		e.exact, e.command = false, old.command
		return nil
	}
	if err := m.format.require(ctx); err != nil {
		return notProposed(ctx, fmt.Errorf("%w; this command needs the exact format instead of JSON: %w", loss, err))
	}
	return nil
}
