package process

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A new member gets a snapshot with the membership, to which each release may add fields. A release must accept it from
// today's build, and be able to pass it on.
func TestSnapshotsPassBetweenReleases(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	t.Parallel()
	a := startSingle(t, "a")
	ready(t, a)
	fill(t, dial(t, a), "a", 5)

	b := newMember(t, "b", "--join-only", "--seeds", a.Peer)
	b.Program = released
	b.start()
	ready(t, b)
	a.term() // b takes over
	b.term()
	b.start()
	ready(t, b)

	c := newMember(t, "c", "--join-only", "--seeds", b.Peer)
	c.start()
	ready(t, c)
	full(t, dial(t, c), "a", 5)
}
