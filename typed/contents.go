package typed

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed/internal/exact"
)

// contents is everything that is replicated: the application's state, and what this package adds.
type contents[S, R any] struct {
	state    *S
	seq      uint64 // see Info
	time     int64  // in nanoseconds since 1970
	version  int
	sessions sessionTable[R]
	keys     keyTable

	results    resultHashes // of the commands since the start or the last Load; not in snapshots
	unreported []byte       // see reports.save; only set to pass it to or from a snapshot
}

// info describes the last command.
func (c *contents[S, R]) info() Info {
	return Info{Seq: c.seq, Time: time.Unix(0, c.time).UTC(), Version: c.version}
}

func newState[S any]() *S {
	state := new(S)
	exact.MakeMaps(state)
	return state
}

func newContents[S, R any]() contents[S, R] {
	c := contents[S, R]{state: newState[S]()}
	c.sessions.byID = map[uint64]*session[R]{}
	return c
}

// unsavable wraps an encoding error in statemachine.ErrUnsavable, so that the node skips the snapshot or hash and keeps
// running. All members have the same state, so any other error would put the whole cluster in a crash loop.
func unsavable(err error) error { return fmt.Errorf("%w: %w", statemachine.ErrUnsavable, err) }

// rebuild calls the state's Rebuild method, if the state has fields tagged `typed:"derived"` to recompute.
func (c coder) rebuild(state any) (err error) {
	defer exact.Recover(&err)
	if s, ok := state.(interface{ Rebuild() }); ok && c.Derived != "" {
		s.Rebuild()
	} else if s, ok := state.(interface{ Rebuild() error }); ok && c.Derived != "" {
		if err := s.Rebuild(); err != nil {
			return fmt.Errorf("Rebuild: %w", err)
		}
	}
	return nil
}
