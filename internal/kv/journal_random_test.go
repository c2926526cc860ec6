package kv

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// savedEntry is a copy of an entry and its changes.
type savedEntry struct {
	journal.Entry
	changes []etcdsnap.Change
}

func cloneChange(c etcdsnap.Change) etcdsnap.Change {
	return etcdsnap.Change{KeyValue: proto.CloneOf(c.KeyValue), Sub: c.Sub}
}

func (e savedEntry) String() string {
	plain := e.Entry
	plain.Auth = nil
	return fmt.Sprintf("%+v %+v %v", plain, e.Auth, e.changes)
}

// readEntries returns the entries after the given one, up to the end of the journal.
func readEntries(t testing.TB, s *Store, after uint64) (all []savedEntry) {
	t.Helper()
	must(t, s.Journal().View(t.Context(), func(ctx context.Context, v journal.View) error {
		return v.Entries(ctx, after, v.Journal().End.Seq, func(e *journal.Entry) error {
			all = append(all, savedEntry{Entry: *e})
			return nil
		}, func(c etcdsnap.Change) error {
			all[len(all)-1].changes = append(all[len(all)-1].changes, cloneChange(c))
			return nil
		})
	}))
	return all
}

// savedBackup is a full backup and the entries after it.
type savedBackup struct {
	seq      uint64
	state    etcdsnap.State
	versions []etcdsnap.Change
	entries  []savedEntry
}

func takeFullBackup(t testing.TB, s *Store) (b savedBackup) {
	t.Helper()
	want, err := s.HashKV(t.Context(), 0)
	must(t, err)
	must(t, s.Journal().ViewForScan(t.Context(), func(ctx context.Context, v journal.View) error {
		b.seq = v.Journal().End.Seq
		hash, err := v.Versions(ctx, func(c etcdsnap.Change) error {
			b.versions = append(b.versions, cloneChange(c))
			return nil
		}, nil)
		if err != nil || hash != want.Sum {
			return fmt.Errorf("the versions have hash %08x (%w), want %08x", hash, err, want.Sum)
		}
		b.state, err = v.State()
		return err
	}))
	return b
}

// fill ignores the errors of the loader, which Load must return anyway.
func (b savedBackup) fill(l journal.Loader) error {
	_ = l.Begin(b.state)
	for _, c := range b.versions {
		_ = l.Version(c)
	}
	for _, e := range b.entries {
		_ = l.Entry(&e.Entry)
		for _, c := range e.changes {
			_ = l.Change(c)
		}
	}
	return nil
}

// restore returns the store of a new cluster that is founded from b.
func (b savedBackup) restore(t testing.TB, fileBytes int) *driver {
	t.Helper()
	dir, disk := filepath.Join(t.TempDir(), "loaded"), vfs.NewMem()
	must(t, loadWith(t.Context(), dir, false, bulk.Scratch{FileBytes: fileBytes}, b.fill))
	_, err := vfs.Clone(vfs.Default, disk, dir, "loaded")
	must(t, err)
	index, err := PrepareFounding(disk, "loaded", FoundingOptions{})
	must(t, err)
	d := openDriver(t, smallOptions(disk))
	must(t, d.Restore("loaded", index))
	d.index = index
	return d
}

// describeRestored describes everything that a backup must restore.
func describeRestored(t testing.TB, s *Store) string {
	t.Helper()
	var out strings.Builder
	hash, err := s.HashKV(t.Context(), 0)
	must(t, err)
	state, _, err := s.HashState(t.Context())
	must(t, err)
	keys, err := s.Range(t.Context(), all())
	must(t, err)
	fmt.Fprintf(&out, "hashes %+v %08x\nkeys %q\nauth %v\n", hash, state, show(keys.Kvs), s.MigratedAuth())
	for _, l := range s.Leases() {
		attached, err := s.leaseKeys(l.ID)
		must(t, err)
		fmt.Fprintf(&out, "lease %+v %q\n", l, attached)
	}
	for _, e := range storedEvents(t, s) {
		if e.Main >= hash.Compacted {
			fmt.Fprintf(&out, "event %v %q %v %v\n", e.Revision, e.Key, e.Deleted, e.Created)
		}
	}
	return out.String()
}

// journalCluster is a log of random commands with the journal on. The reference store applies them one
// by one and never purges. The members differ as in TestMembersAgree.
type journalCluster struct {
	*commander
	reference *driver
	members   []*member
	unapplied []statemachine.Entry // by the members

	states  map[uint64]journal.State // of the reference, by End.Seq; Bytes and OwnBytes count from the first entry
	shipped map[uint64]savedEntry
	wanted  map[uint64]string // describeRestored of the reference, at some positions
	backups []savedBackup
}

func newJournalCluster(t *testing.T, seed uint64) *journalCluster {
	c := &journalCluster{
		commander: &commander{requests: requests{Rand: newRand(seed), large: seed >= format2Seed}, t: t},
		states:    map[uint64]journal.State{}, shipped: map[uint64]savedEntry{}, wanted: map[uint64]string{},
	}
	c.reference = openDriver(t, Options{FS: vfs.NewMem()}, func(s *Store) {
		s.engine().Purge.BeforeBatch = func(quit <-chan struct{}) error { <-quit; return context.Canceled }
	})
	c.members = newMembers(t, seed, 2)
	return c
}

// propose applies a command to the reference.
func (c *journalCluster) propose(command []byte) {
	r := c.reference
	before := *r.Journal().State()
	r.index++
	e := statemachine.Entry{Index: r.index, Command: r.Journal().Stamp(command, c.Int64())}
	_, err := r.Apply(r.index, []statemachine.Entry{e})
	must(c.t, err)
	c.unapplied = append(c.unapplied, e)
	if st := *r.Journal().State(); st.End != before.End {
		totals := c.states[before.End.Seq]
		st.Bytes, st.OwnBytes = totals.Bytes+st.Bytes-before.Bytes, totals.OwnBytes+st.OwnBytes-before.OwnBytes
		st.StartRevision, _ = r.Revision()
		c.states[st.End.Seq] = st
		for _, e := range readEntries(c.t, r.Store, max(before.End.Seq, st.Start.Seq)) {
			c.shipped[e.Seq] = e
		}
	}
}

func (c *journalCluster) write() {
	c.rev, _ = c.reference.Revision()
	command := c.plain()
	switch c.IntN(40) {
	case 0:
		command = encode(c.t, &pb.CompactionRequest{Revision: c.rev - c.Int64N(3)})
	case 1:
		command = encode(c.t, &pb.PutRequest{Key: c.key(), Value: make([]byte, engine.LargeValue)})
	}
	c.propose(EncodeAs(Caller{Name: "root", Revision: c.reference.Auth().Revision()}, command))
	if seq := c.reference.Journal().State().End.Seq; c.IntN(10) == 0 {
		c.wanted[seq] = describeRestored(c.t, c.reference.Store)
	}
}

// trim trims the journal at a random entry, and checks the resulting state.
func (c *journalCluster) trim() {
	j := c.reference.Journal()
	old := j.State()
	seq := old.Start.Seq + c.Uint64N(old.End.Seq-old.Start.Seq+2)
	command, err := j.Encode(journal.Command{Version: old.Version, On: true, Trim: seq, Record: c.value()})
	must(c.t, err)
	c.propose(command)
	got, start, end := j.State(), c.states[min(seq, old.End.Seq)], c.states[old.End.Seq]
	if got.Start != start.End || got.StartRevision != start.StartRevision || got.End != old.End ||
		got.Bytes != end.Bytes-start.Bytes || got.OwnBytes != end.OwnBytes-start.OwnBytes {
		c.t.Fatalf("after a trim at %d: %+v; the totals are %+v at the start and %+v at the end", seq, got, start, end)
	}
}

// checkMembers lets the members catch up, and compares their journals with that of the reference.
func (c *journalCluster) checkMembers() {
	want := c.reference.Journal().State()
	for _, m := range c.members {
		m.apply(c.unapplied)
		m.change(c.members, c.reference.index)
		if got := m.Journal().State(); fmt.Sprint(got) != fmt.Sprint(want) {
			c.t.Fatalf("a member has the journal %+v, want %+v", got, want)
		}
		if !want.On {
			continue
		}
		after := want.Start.Seq + c.Uint64N(2)*c.Uint64N(want.End.Seq-want.Start.Seq+1)
		entries := readEntries(c.t, m.Store, after)
		if len(entries) != int(want.End.Seq-after) {
			c.t.Fatalf("%d entries after %d in the journal %+v", len(entries), after, want)
		}
		for _, e := range entries {
			if e.String() != c.shipped[e.Seq].String() {
				c.t.Fatalf("a member has the entry\n%v, want\n%v", e, c.shipped[e.Seq])
			}
		}
		lower, _ := mvcc.JournalBounds()
		must(c.t, engine.Scan(m.engine().Live().DB, lower, mvcc.AppendJournalKey(nil, want.Start.Seq+1), func(key, _ []byte) error {
			return fmt.Errorf("record %x is left in the journal %+v", key, want)
		}))
	}
	c.unapplied = nil
	sameHashes(c.t, append([]*member{{Store: c.reference.Store}}, c.members...))
}

// checkRestore restores a random position from a random earlier backup.
func (c *journalCluster) checkRestore(rnd *rand.Rand) {
	b := pick(rnd, c.backups...)
	later := slices.DeleteFunc(slices.Sorted(maps.Keys(c.wanted)), func(seq uint64) bool { return seq < b.seq })
	through := later[rnd.IntN(1+rnd.IntN(len(later)))]
	for seq := b.seq + 1; seq <= through; seq++ {
		b.entries = append(b.entries, c.shipped[seq])
	}
	d := b.restore(c.t, pick(rnd, 2<<10, 1<<20))
	if got := describeRestored(c.t, d.Store); got != c.wanted[through] {
		c.t.Fatalf("entry %d, restored from entry %d:\n%s\nwant\n%s", through, b.seq, got, c.wanted[through])
	}
	must(c.t, d.Purged(c.t.Context()))
	d.waitForIndex()
	d.checkInvariants(c.t)
	d.put("last", "")
	if current, _ := d.Revision(); !d.Auth().Enabled() {
		must(c.t, d.compactAndPurge(current))
		if left, keys := versions(c.t, d.Store), d.get(all()).Count; len(left) != int(keys) {
			c.t.Fatalf("%d keys exist, but a purge has left %q", keys, left)
		}
	}
	must(c.t, d.Close())
}

// TestBackupsRestoreEachPosition checks that all members have the same journal, and that a full backup
// with the entries after it restores the state that the cluster had after the last of them.
func TestBackupsRestoreEachPosition(t *testing.T) {
	depth.NoRace(t)
	for _, seed := range seedsOfBothFormats(depth.Pick(3, 60)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed%format2Seed > 0 {
				depth.Slow(t)
			}
			t.Parallel()
			c := newJournalCluster(t, seed)
			for range c.IntN(3) * 20 {
				c.write()
			}
			clear(c.wanted)
			on, err := c.reference.Journal().Encode(journal.Command{On: true, Seed: c.Int64()})
			must(t, err)
			c.propose(on)
			for round := range 50 {
				if c.checkMembers(); round%8 == 0 {
					c.backups = append(c.backups, takeFullBackup(t, pick(c.Rand, c.members...).Store))
					c.wanted[c.reference.Journal().State().End.Seq] = describeRestored(t, c.reference.Store)
				}
				for range 1 + c.IntN(25) {
					if c.write(); c.IntN(25) == 0 {
						c.trim()
					}
				}
			}
			c.checkMembers()
			for _, m := range c.members {
				m.used.check(t, seed)
				must(t, m.Purged(t.Context()))
				m.checkInvariants(t)
			}
			for range 6 {
				c.checkRestore(c.Rand)
			}
		})
	}
}
