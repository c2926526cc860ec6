package process

import (
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A new member gets a snapshot with the membership, to which each release may add fields. A release must accept it from
// today's build, and be able to pass it on. Release 0.4.0 compares the membership byte by byte.
func TestSnapshotsPassBetweenReleases(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, release := range []testproc.Release{testproc.V04, testproc.LastRelease} {
		t.Run(string(release), func(t *testing.T) { passSnapshots(t, release) })
	}
}

func passSnapshots(t *testing.T, release testproc.Release) {
	released := release.Muster(t)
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
