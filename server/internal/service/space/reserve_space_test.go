package space

import (
	"testing"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/ballast"
)

const mib = 1 << 20

// withStore returns the space of a disk that holds only a store, its log and the ballast.
func withStore(disk, store int64) ballast.Space {
	s, unflushed := ballast.Space{Total: amount{Bytes: disk}}, min(store, 8*mib)
	s.Needs = storeNeeds(kv.Files{Bytes: store - unflushed, Unflushed: unflushed}, s.Total)
	log := 3 * min(disk/32, 64*mib)
	s.Free.Bytes = disk - store - log
	return s
}

// docs/operate/failures/disks.md has these figures.
func TestShareOfTheDiskThatAStoreMayUse(t *testing.T) {
	for _, tc := range []struct{ disk, fits, tooLarge int64 }{
		{200, 65, 75}, {1024, 430, 480}, {2048, 1200, 1300}, {4096, 2900, 3100}, {10240, 8200, 8600}, {1 << 20, 1_020_000, 1_040_000},
	} {
		if withStore(tc.disk*mib, tc.fits*mib).Short() || !withStore(tc.disk*mib, tc.tooLarge*mib).Short() {
			t.Errorf("on a disk of %d MiB, the largest store is not between %d and %d MiB", tc.disk, tc.fits, tc.tooLarge)
		}
	}
}

func TestOnlyTheResourceThatWasShortMustRecover(t *testing.T) {
	s := withStore(80*mib, 23*mib)
	s.Total.Inodes, s.Free.Inodes = 400, 300
	if s.Short() || s.Plentiful() {
		t.Fatalf("the headroom is %v, want a few MiB", s.Headroom())
	}
	for lowest, want := range map[amount]bool{
		{Bytes: 1, Inodes: -10}:         true,
		{Bytes: -20 * mib, Inodes: 100}: true,  // another program had taken the space
		{Bytes: -1, Inodes: 100}:        false, // a snapshot has shortened the log
	} {
		s.MinHeadroom = (&alarm{lowest: lowest}).minHeadroom(s)
		if got := !s.LacksRoom(); got != want {
			t.Errorf("after a headroom of %v, the shortage is over: %t", lowest, got)
		}
	}
}
