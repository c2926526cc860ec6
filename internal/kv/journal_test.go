package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/statemachine"
)

// applyCommand applies one encoded command.
func (d *driver) applyCommand(command []byte, err error) Reply {
	d.Helper()
	must(d, err)
	d.index++
	results, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: command, Wanted: true}})
	must(d, err)
	return results[0].(Reply)
}

// setJournal applies c with the current version.
func (d *driver) setJournal(c journal.Command) {
	d.Helper()
	c.Version = d.Journal().State().Version
	if r := d.applyCommand(d.Journal().Encode(c)); r.Err != nil || r.Response == nil {
		d.Fatalf("%+v: %v, %v", c, r.Response, r.Err)
	}
}

// journalRecords returns the number of stored records that belong to the journal.
func (d *driver) journalRecords() (n int) {
	d.Helper()
	count := func(_, _ []byte) error { n++; return nil }
	lower, upper := mvcc.JournalBounds()
	must(d, engine.Scan(d.engine().Live().DB, lower, upper, count))
	must(d, engine.Scan(d.engine().Live().DB, mvcc.MetaKey("j"), mvcc.MetaKey("k"), count))
	return n
}

func TestJournalOfAStoreThatIsNotOpen(t *testing.T) {
	s := New(Options{})
	var j journal.Store
	if n := testing.AllocsPerRun(10, func() { j = s.Journal() }); n != 0 {
		t.Errorf("Journal allocates %v times", n)
	}
	if st := j.State(); st.On || st.Version != 0 || len(j.Stamp([]byte{opPut}, 1)) != 1 {
		t.Errorf("state %+v", st)
	}
	if err := j.View(t.Context(), nil); !errors.Is(err, ErrClosed) {
		t.Errorf("View: %v, want %v", err, ErrClosed)
	}
}

func TestStoreWithoutBackupsStoresNoJournal(t *testing.T) {
	on, d, plain := newDriver(t), newDriver(t), newDriver(t)
	on.setJournal(journal.Command{On: true})
	put := &pb.PutRequest{Key: []byte("a"), Value: []byte("1")}
	stamped := on.Journal().Stamp(EncodeAs(Caller{Name: "ann"}, encode(t, put)), 5)
	if got, want := d.applyCommand(stamped, nil), plain.do(put); !proto.Equal(got.Response, want.Response) {
		t.Errorf("a stamped put returns %v, want %v", got, want)
	}
	if r := d.applyCommand(d.Journal().Encode(journal.Command{Version: 1, On: true})); !errors.Is(r.Err, journal.ErrStale) {
		t.Errorf("a command with a wrong version: %v", r.Err)
	}
	for _, invalid := range [][]byte{
		stamped[:4], stamped[:stampLen], slices.Concat(stamped[:stampLen], stamped), EncodeAs(Caller{}, stamped), {opJournal, '{'},
	} {
		if r := d.applyCommand(invalid, nil); !errors.Is(r.Err, ErrBadCommand) {
			t.Errorf("command %x: %v, want %v", invalid, r.Err, ErrBadCommand)
		}
	}
	sameHashes(t, []*member{{Store: d.Store}, {Store: plain.Store}})
	if n := d.journalRecords(); n != 0 {
		t.Errorf("%d records of the journal", n)
	}
}

func TestEntriesDescribeOnlyWhatChanged(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true, Seed: 3})
	stamp := int64(100)
	// expect applies a command as root. want has no position, stamp and revision; nil: no entry.
	expect := func(want *journal.Entry, command []byte, err error) {
		t.Helper()
		stamp++
		end := d.Journal().State().End
		d.applyCommand(d.Journal().Stamp(EncodeAs(Caller{Name: "root", Revision: d.Auth().Revision()}, command), stamp), err)
		var got, wanted []string
		for _, e := range readEntries(t, d.Store, end.Seq) {
			got = append(got, savedEntry{Entry: e.Entry}.String())
		}
		if want != nil {
			want.Revision, _ = d.Revision()
			want.Position, want.Stamp = end.Next(stamp, want.Revision), stamp
			wanted = []string{savedEntry{Entry: *want}.String()}
		}
		if !slices.Equal(got, wanted) {
			t.Errorf("entries %v, want %v", got, wanted)
		}
	}
	write := func(want *journal.Entry, r proto.Message) { t.Helper(); expect(want, encode(t, r), nil) }
	write(&journal.Entry{}, &pb.CompactionRequest{Revision: 0})
	write(&journal.Entry{Leases: []etcdsnap.Lease{{ID: 7, TTL: 9}}}, &pb.LeaseGrantRequest{ID: 7, TTL: 9})
	write(&journal.Entry{Bytes: 5}, &pb.PutRequest{Key: []byte("ab"), Value: []byte("cde"), Lease: 7})
	write(nil, &pb.PutRequest{Key: []byte("ab"), Lease: 8})
	write(nil, &pb.DeleteRangeRequest{Key: []byte("x")})
	write(nil, &pb.TxnRequest{})
	write(nil, &pb.LeaseCheckpointRequest{})
	checkpoint := &pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: 7, Remaining_TTL: 4}, {ID: 8, Remaining_TTL: 1}}}
	write(&journal.Entry{Leases: []etcdsnap.Lease{{ID: 7, TTL: 9, Remaining: 4}}}, checkpoint)
	write(nil, checkpoint)
	write(&journal.Entry{Bytes: 2, Revoked: []int64{7}}, &pb.LeaseRevokeRequest{ID: 7})
	write(&journal.Entry{Compacted: 2}, &pb.CompactionRequest{Revision: 2})

	change := func(want *journal.AuthChange, r proto.Message) {
		t.Helper()
		command, err := Encode(r)
		if want == nil {
			expect(nil, command, err)
		} else {
			expect(&journal.Entry{Auth: want}, command, err)
		}
	}
	user := func(name string, roles ...string) []*authpb.User {
		return []*authpb.User{{Name: []byte(name), Roles: roles, Options: &authpb.UserAddOptions{}}}
	}
	type state = etcdsnap.Auth
	change(&journal.AuthChange{Auth: state{Revision: 2, Users: user("root")}}, &pb.AuthUserAddRequest{Name: "root"})
	change(&journal.AuthChange{Auth: state{Revision: 3, Users: user("ann")}}, &pb.AuthUserAddRequest{Name: "ann"})
	change(&journal.AuthChange{Auth: state{Revision: 4, Roles: []*authpb.Role{{Name: []byte("r")}}}}, &pb.AuthRoleAddRequest{Name: "r"})
	change(&journal.AuthChange{Auth: state{Revision: 5, Users: user("ann", "r")}}, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "r"})
	change(&journal.AuthChange{Auth: state{Revision: 6, Users: user("ann")}, DeletedRoles: []string{"r"}}, &pb.AuthRoleDeleteRequest{Role: "r"})
	change(&journal.AuthChange{Auth: state{Revision: 7}, DeletedUsers: []string{"ann"}}, &pb.AuthUserDeleteRequest{Name: "ann"})
	grantRoot := &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}
	change(&journal.AuthChange{Auth: state{Revision: 8, Users: user("root", "root")}}, grantRoot)
	change(nil, grantRoot)
	change(&journal.AuthChange{Auth: state{Revision: 8, Enabled: true}}, &pb.AuthEnableRequest{})
	change(nil, &pb.InternalAuthenticateRequest{Name: "root", SimpleToken: "secret"})

	write(nil, &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT})
	end := d.Journal().State().End
	d.setJournal(journal.Command{On: true, Record: []byte("r")}) // without a caller, and under an alarm
	if st := d.Journal().State(); st.End != end || string(st.Record) != "r" || st.Version != 2 {
		t.Errorf("state %+v, want the end %v", st, end)
	}
}

func TestPurgeStopsAtTheStartOfTheJournal(t *testing.T) {
	d := newDriver(t)
	expect := func(want string) {
		t.Helper()
		must(t, d.Purged(t.Context()))
		if got := fmt.Sprint(versions(t, d.Store)); got != want {
			t.Fatalf("versions %s, want %s", got, want)
		}
	}
	d.put("a", "2")
	d.put("a", "3")
	d.setJournal(journal.Command{On: true})
	for _, value := range []string{"4", "5", "6", "7"} {
		d.put("a", value)
	}
	d.do(&pb.CompactionRequest{Revision: 7})
	expect(`["a"@3 "a"@4 "a"@5 "a"@6 "a"@7]`)
	if _, err := d.Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), Revision: 6}); !errors.Is(err, ErrCompacted) {
		t.Errorf("a read of held history: %v, want %v", err, ErrCompacted)
	}
	d.setJournal(journal.Command{On: true, Trim: d.Journal().State().Start.Seq + 2})
	expect(`["a"@5 "a"@6 "a"@7]`)
	end := d.Journal().State().End
	d.setJournal(journal.Command{Seed: 9})
	expect(`["a"@7]`)
	d.put("a", "8")
	if st := d.Journal().State(); st.Start != end.Next(9, 7) || st.End != st.Start || st.Bytes != 0 || d.journalRecords() != 2 {
		t.Errorf("after it was switched off, the journal is %+v, with %d records", st, d.journalRecords())
	}
}

func TestMigrationOfDataEmptiesTheJournal(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	d.do(&pb.LeaseGrantRequest{ID: 7})
	end := d.Journal().State().End
	d.step(migrationstate.Step{Control: &migrationstate.Control{Phase: migrationstate.Following}}, nil)
	d.setJournal(journal.Command{On: true})
	if st := d.Journal().State(); st.End != end || st.Start == end {
		t.Errorf("after a step without data: %+v, want one entry at %v", st, end)
	}
	d.step(migrationstate.Step{Seq: 1, Changes: created("a", 2, 0), Revision: 2}, nil)
	if st := d.Journal().State(); !st.On || st.Start != end.Next(0, 2) || st.End != st.Start || st.StartRevision != 2 || st.Bytes != 0 {
		t.Errorf("after a step with data: %+v", st)
	}
}

// TestJournalOmitsAnUnfinishedCall checks a view and a crash between two partial batches.
func TestJournalOmitsAnUnfinishedCall(t *testing.T) {
	disk := vfs.NewCrashableMem()
	d := newDriverWithKeys(t, disk)
	defer d.Close()
	d.setJournal(journal.Command{On: true, Record: []byte("r")})
	d.put("a", "1")
	start := d.Journal().State().Start.Seq
	describe := func(d *driver) string {
		return fmt.Sprint(d.Journal().State(), readEntries(t, d.Store, start), takeFullBackup(t, d.Store).versions)
	}
	before := describe(d)
	var crashed *vfs.MemFS
	d.usePartialBatches(func(int) error {
		if crashed == nil {
			must(t, d.Prepare())
			crashed = disk.CrashClone(vfs.CrashCloneCfg{})
			if describe(d) != before {
				t.Error("a view shows a partial batch")
			}
		}
		return nil
	})
	deleteAll := &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	deleted := d.do(deleteAll).Response.(*pb.DeleteRangeResponse).GetDeleted()
	if entries := readEntries(t, d.Store, start); len(entries) != 2 || len(entries[1].changes) != int(deleted) {
		t.Errorf("%d entries, want a put and a delete of %d keys", len(entries), deleted)
	}
	restarted := openDriver(t, smallOptions(crashed))
	if describe(restarted) != before {
		t.Error("the crash has changed the journal")
	}
	restarted.index = d.index - 1
	if restarted.do(deleteAll); describe(restarted) != describe(d) {
		t.Error("the journal differs after the command was applied again")
	}
}

func TestViewEndsWhenTheDatabaseIsReplacedOrClosed(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	must(t, d.opt.FS.MkdirAll("snapshot", 0o755))
	must(t, d.Checkpoint("snapshot"))
	for _, end := range []func() error{func() error { return d.Restore("snapshot", d.index) }, d.Close} {
		started, done := make(chan struct{}), make(chan error, 1)
		go func() {
			done <- d.Journal().ViewForScan(t.Context(), func(ctx context.Context, v journal.View) error {
				close(started)
				<-ctx.Done()
				_, err := v.Versions(ctx, nil, nil)
				return err
			})
		}()
		<-started
		must(t, end())
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Errorf("View: %v, want %v", err, context.Canceled)
		}
	}
}

func TestScanLeavesTheCacheAndTheDirectoryAsTheyWere(t *testing.T) {
	d := openDriver(t, Options{FS: vfs.NewMem()})
	const keys = 5000
	for i := range keys {
		d.put(fmt.Sprint(i), "large values would start the index builder, which uses the cache")
	}
	must(t, d.Prepare())
	cached := func() int64 { return d.engine().Live().DB.Metrics().BlockCache.Size }
	before := cached()
	versions := 0
	must(t, d.Journal().ViewForScan(t.Context(), func(ctx context.Context, v journal.View) error {
		_, err := v.Versions(ctx, func(etcdsnap.Change) error { versions++; return nil }, nil)
		return err
	}))
	if grown := cached() - before; versions != keys || grown > 200<<10 {
		t.Errorf("the scan of %d versions has added %d bytes to the cache", versions, grown)
	}
	names, err := d.opt.FS.List(d.engine().Dir)
	if err != nil || slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, engine.TempPrefix) }) {
		t.Errorf("the directory has %v (%v)", names, err)
	}
}

func TestViewIgnoresLaterCommandsAndPurges(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	d.put("a", "1")
	must(t, d.Journal().View(t.Context(), func(ctx context.Context, v journal.View) error {
		d.put("a", "2")
		d.setJournal(journal.Command{})
		must(t, d.compactAndPurge(3))
		var values string
		entry := func(*journal.Entry) error { return nil }
		err := v.Entries(ctx, 1, 2, entry, func(c etcdsnap.Change) error { values += string(c.Value); return nil })
		if values != "1" {
			t.Errorf("values %q, want 1", values)
		}
		for _, outside := range [][2]uint64{{0, 2}, {1, 3}, {2, 1}} {
			if v.Entries(ctx, outside[0], outside[1], entry, nil) == nil {
				t.Errorf("no error for the entries %v", outside)
			}
		}
		return err
	}))
}

// TestVersionsOfALargeStore reads more than one iterator does, and more than one step of progress.
func TestVersionsOfALargeStore(t *testing.T) {
	depth.NoRace(t)
	d := openDriver(t, Options{FS: vfs.NewMem()})
	var want, got []int64
	for i := range int64(12) {
		d.do(&pb.PutRequest{Key: []byte{byte(100 - i/3)}, Value: make([]byte, 1<<20)})
		want = slices.Insert(want, 0, i+2)
	}
	must(t, d.Prepare())
	var percents []int
	must(t, d.Journal().View(t.Context(), func(ctx context.Context, v journal.View) error {
		_, err := v.Versions(ctx,
			func(c etcdsnap.Change) error { got = append(got, c.ModRevision); return nil },
			func(percent int) { percents = append(percents, percent) })
		return err
	}))
	if !slices.Equal(got, want) {
		t.Errorf("revisions %v, want %v", got, want)
	}
	if n := len(percents); n < 3 || !slices.IsSorted(percents) || percents[n-2] == 0 || percents[n-1] != 100 {
		t.Errorf("progress %v", percents)
	}
}

func TestFoundingRemovesTheJournal(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true, Record: []byte("r")})
	d.put("a", "1")
	must(t, d.opt.FS.MkdirAll("snapshot", 0o755))
	must(t, d.Checkpoint("snapshot"))
	index, err := PrepareFounding(d.opt.FS, "snapshot", FoundingOptions{})
	must(t, err)
	must(t, d.Restore("snapshot", index))
	if st := d.Journal().State(); fmt.Sprint(st) != fmt.Sprint(&journal.State{}) || d.journalRecords() != 0 {
		t.Errorf("state %+v, %d records", st, d.journalRecords())
	}
	d.expect(all(), "a=1@2.2.1", false, 1)
}

func TestJournalAddsNoAllocationsToAPut(t *testing.T) {
	allocations := func(on bool) float64 {
		d := openDriver(t, Options{FS: vfs.NewMem()})
		d.setJournal(journal.Command{On: on})
		entries := slices.Repeat([]statemachine.Entry{{Command: d.Journal().Stamp(encode(t, &pb.PutRequest{Key: []byte("a")}), 1)}}, 20)
		return testing.AllocsPerRun(100, func() {
			d.index++
			entries[0].Index = d.index
			_, err := d.Apply(d.index, entries)
			must(t, err)
		})
	}
	if on, off := allocations(true), allocations(false); on > off+2 { // pools are emptied at random under the race detector
		t.Errorf("an Apply call with 20 puts allocates %v times, and %v times without the journal", on, off)
	}
}
