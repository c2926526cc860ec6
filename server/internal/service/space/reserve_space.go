package space

import (
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/ballast"
)

type amount = ballast.Amount

// minTables is the lowest number of SSTables that the ballast is sized for. Even a small store can have that many after
// a few flushes and a merge.
const minTables = 24

// storeNeeds returns what a store with the given files needs on a disk of the given size.
//
// Freeing deleted data temporarily takes extra space: the store rewrites its SSTables, and the old ones stay until the
// next snapshot. A store of up to about 256 MiB may be rewritten all at once, doubling its size. A larger store is
// rewritten in steps with snapshots in between, and needs room for only one step.
//
// Each SSTable also needs a spare inode, because snapshots hard-link it, and some file systems count links as inodes.
// `snapshot save` needs no space; see kv.Store.Export.
//
// The ballast is enough to flush the store, to take a snapshot, and to rewrite tables that hold mostly history.
func storeNeeds(files kv.Files, disk amount) ballast.Needs {
	size := files.Bytes + files.Unflushed
	needs := ballast.Needs{
		Work: amount{
			Bytes:  files.Unflushed + min(size, 256<<20+size/8, 1<<30+size/64),
			Inodes: files.Count + min(files.Count, 256),
		},
		Begun: files.Rewriting,
		Ballast: amount{
			Bytes:  min(2<<20+min(2*size, 80<<20)+size/16, disk.Bytes/8, 512<<20),
			Inodes: min(ballast.MarginInodes+2*max(files.Count, minTables), disk.Inodes/4, 512),
		},
	}
	needs.Spendable = needs.Work.Bytes + needs.Ballast.Bytes // as in etcd, the put that crosses the limit raises the alarm
	return needs
}

// needs implements ballast.Hooks.Needs.
func (r *Reserve) needs(s ballast.Space) ballast.Needs {
	s.Needs = storeNeeds(r.store.Files(), s.Total)
	a := r.alarm.Load()
	if a.raised && r.isRaised(a.member) {
		s.MinHeadroom = a.minHeadroom(s)
		return s.Needs
	}
	s.Undecided = !a.refuses
	// While this member is freeing space, accept a few puts even though space is short. An operator may disarm NOSPACE
	// as soon as one member is defragmented, and a slower member should not raise it again at once.
	reclaim := r.reclaimed.Load()
	freeing, since := reclaim.running, reclaim.written
	if began := r.yieldBegan.Load(); began != nil && !freeing && !a.refuses {
		freeing, since = true, *began
	}
	if have := s.Headroom(); freeing && r.store.Written()-since < s.Margin().Bytes/2 && !s.NearlyFull() {
		s.MinHeadroom = amount{Bytes: min(have.Bytes, 0), Inodes: min(have.Inodes, 0)}
	}
	return s.Needs
}

// minHeadroom returns the headroom at which the shortage that has raised the alarm is over. The headroom must grow by
// more than its normal fluctuation, or the alarm would flap without anyone freeing space.
func (a *alarm) minHeadroom(s ballast.Space) (want amount) {
	if a.disarmed {
		return want
	}
	lowest, margin, fluctuation := a.lowest, s.Margin(), s.Fluctuation()
	if lowest.Bytes < 0 {
		want.Bytes = max(lowest.Bytes+fluctuation.Bytes, margin.Bytes/2)
	}
	if lowest.Inodes < 0 {
		want.Inodes = max(lowest.Inodes+fluctuation.Inodes, margin.Inodes/2)
	}
	return want
}
