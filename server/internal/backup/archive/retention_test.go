package archive

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// A series grows with repeated uploads, idle minutes, holds and damaged files. Passes merge and delete its files, and
// some deletions fail. No pass may lose a position that is held or recent, and few files may remain.
func TestMergingAndExpiryKeepEveryPromisedPosition(t *testing.T) {
	depth.Slow(t)
	const window = 90 // minutes
	keep := must(ParseKeep("90m,4h"))
	for seed := range uint64(depth.Pick(5, 200)) {
		r := rand.New(rand.NewPCG(seed, 0))
		var n names
		var holds []Hold
		var positions []uint64 // by minute
		seq, shipped := uint64(1), uint64(1)
		verified := n.full(seq, minute(0))
		for m := range 600 {
			seq += r.Uint64N(4)
			positions = append(positions, seq)
			if r.IntN(40) == 0 {
				verified = n.full(seq, minute(m))
				continue
			}
			n.changes(shipped, seq, minute(m))
			if r.IntN(10) > 0 { // otherwise the next file has these changes again
				shipped = seq
			}
			switch r.IntN(100) {
			case 0, 1:
				holds = append(holds[max(0, len(holds)-2):], Hold{Position: positions[max(0, m-r.IntN(window))]})
			case 2:
				n.Changes[r.IntN(len(n.Changes))].Health = Damaged
			case 3:
				n.Fulls[r.IntN(len(n.Fulls))].Health = Damaged
			}
			if r.IntN(15) > 0 {
				continue
			}
			promised := slices.Clone(positions[max(0, m-window):])
			for _, h := range holds {
				promised = append(promised, h.Position)
			}
			before := newChains(n.Usable())
			n.mergeAndDelete(keep, verified.Name, holds, func() bool { return r.IntN(5) > 0 })
			after := newChains(n.Usable())
			for _, seq := range promised {
				if at := (Moment{Seq: seq}); after.plan(at) == nil && before.plan(at) != nil {
					t.Fatalf("seed %d, minute %d: %v", seed, m, after.explain(at))
				}
			}
		}
		n.full(seq+1, minute(1000))
		n.mergeAndDelete(keep, n.full(seq+1, minute(1000).Add(24*time.Hour)).Name, nil, func() bool { return true })
		if len(n.Fulls) != 2 || len(n.Changes) != 0 {
			t.Fatalf("seed %d: %d full backups and %d files of changes never expire", seed, len(n.Fulls), len(n.Changes))
		}
	}
}

// mergeAndDelete does what a pass of the uploading member does without a grace period.
func (n *names) mergeAndDelete(keep Keep, verified string, holds []Hold, deletionWorks func() bool) {
	for _, group := range n.Mergeable(func(f File) bool { return !f.Health.Bad() }) {
		f := mergedFile("", group)
		f.Health = Intact
		n.Add(f)
	}
	due := n.Redundant()
	for _, f := range n.Unwanted(keep, verified, holds) {
		due[f.Name] = true
	}
	n.Series = *n.Without(func(name string) bool { return due[name] && deletionWorks() })
	n.omitted = nil
}
