package kv

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// checkInvariants checks that the versions, the event log, the leases and the state
// in memory are consistent. No command may be applied meanwhile.
func (s *Store) checkInvariants(t testing.TB) {
	t.Helper()
	st := s.engine().Live().State.Load()
	if st.Compacted > st.Current {
		t.Fatalf("compacted revision %d is above the current revision %d", st.Compacted, st.Current)
	}
	events := s.checkEvents(t, st)
	newest := map[string]mvcc.Meta{}
	for key, versions := range allVersions(t, s) {
		checkVersions(t, st, key, versions)
		newest[key] = versions[0].meta
		for _, v := range versions {
			e, there := events[v.rev]
			if there && (string(e.Key) != key || e.Deleted != (v.meta.Version == 0) || e.Created != (v.meta.Version == 1)) {
				t.Fatalf("key %q at %v is %+v, but the event log has %+v of key %q", key, v.rev, v.meta, e, e.Key)
			}
			if !there && v.rev.Main > st.Compacted {
				t.Fatalf("the event log has no change of key %q at %v", key, v.rev)
			}
			delete(events, v.rev)
		}
	}
	for rev, e := range events {
		if rev.Main >= st.Compacted {
			t.Fatalf("the event log has key %q at %v, but the version is missing", e.Key, rev)
		}
	}
	s.checkIndex(t)
	s.checkAttachments(t, newest)
	s.checkCachedState(t, newest)
	var keys int64
	for _, m := range newest {
		keys += min(m.Version, 1)
	}
	s.expectKeyCount(t, keys)
}

// checkIndex checks that a complete index has exactly one entry for each version.
func (s *Store) checkIndex(t testing.TB) {
	t.Helper()
	if !s.engine().Live().Index.Complete() {
		return
	}
	snapshot := s.engine().Live().DB.NewSnapshot()
	defer snapshot.Close()
	describe := func(lower, upper []byte) (all []string) {
		var r mvcc.Reader
		must(t, eachEntry(snapshot, lower, upper, func(it *pebble.Iterator) error {
			c, err := r.Decode(it)
			all = append(all, fmt.Sprintf("%q %v %v %d", c.Key, c.Revision, c.Meta, c.ValueLen()))
			it.Next()
			return err
		}))
		return all
	}
	if got, want := describe(mvcc.IndexBounds()), describe(mvcc.VersionBounds()); !slices.Equal(got, want) {
		t.Fatalf("the index has\n%v\nbut the versions are\n%v", got, want)
	}
}

// storedVersion is a version of a key.
type storedVersion struct {
	rev  mvcc.Revision
	meta mvcc.Meta
}

// allVersions returns all versions in the database by key, the newest first.
func allVersions(t testing.TB, s *Store) map[string][]storedVersion {
	t.Helper()
	all := map[string][]storedVersion{}
	var r mvcc.Reader
	lower, upper := mvcc.VersionBounds()
	must(t, eachEntry(s.engine().Live().DB, lower, upper, func(it *pebble.Iterator) error {
		c, err := r.Decode(it)
		all[string(c.Key)] = append(all[string(c.Key)], storedVersion{c.Revision, c.Meta})
		it.Next()
		return err
	}))
	return all
}

// checkVersions checks that each version of a key follows from the previous one,
// and that only purged versions are missing.
func checkVersions(t testing.TB, st *engine.State, key string, versions []storedVersion) {
	t.Helper()
	for i, v := range versions {
		before := storedVersion{}
		if i+1 < len(versions) {
			before = versions[i+1]
		}
		want := mvcc.Meta{Create: v.rev.Main, Version: 1, Lease: v.meta.Lease}
		switch purged := i+1 == len(versions) && v.rev.Main <= st.Compacted; {
		case v.rev.Main > st.Current:
			t.Fatalf("key %q has revision %v, above the current revision %d", key, v.rev, st.Current)
		case purged && (v.meta.Version == 0 || v.meta.Create <= v.rev.Main):
			continue
		case v.meta.Version == 0 && before.meta.Version > 0:
			continue
		case before.meta.Version > 0:
			want.Create, want.Version = before.meta.Create, before.meta.Version+1
		}
		if v.meta != want {
			t.Fatalf("key %q at %v is %+v, after %+v", key, v.rev, v.meta, before)
		}
	}
}

// checkEvents checks that the event log contains every revision from its start on,
// and all changes of each revision, numbered from 0. It starts at or before the
// compacted revision, possibly in the middle of a revision of which other records
// were purged.
func (s *Store) checkEvents(t testing.TB, st *engine.State) map[mvcc.Revision]mvcc.Event {
	t.Helper()
	all := map[mvcc.Revision]mvcc.Event{}
	var last *mvcc.Revision
	for _, e := range storedEvents(t, s) {
		next := last == nil && (e.Sub == 0 && e.Main <= max(2, st.Compacted) || e.Main < st.Compacted) || last != nil &&
			(e.Revision == mvcc.Revision{Main: last.Main, Sub: last.Sub + 1} || e.Revision == mvcc.Revision{Main: last.Main + 1})
		if !next {
			t.Fatalf("compacted revision %d: the event log has %v after %v", st.Compacted, e.Revision, last)
		}
		last = &e.Revision
		all[e.Revision] = e
	}
	if last != nil && last.Main != st.Current || last == nil && st.Current > 1 {
		t.Fatalf("the event log ends with %v, but the current revision is %d", last, st.Current)
	}
	return all
}

// checkAttachments checks that leases and keys agree on which keys are attached to
// which lease, and that these leases exist.
func (s *Store) checkAttachments(t testing.TB, newest map[string]mvcc.Meta) {
	t.Helper()
	lower, upper := []byte{'a'}, []byte{'b'}
	n := 0
	must(t, engine.Scan(s.engine().Live().DB, lower, upper, func([]byte, []byte) error { n++; return nil }))
	for key, m := range newest {
		if m.Lease == 0 {
			continue
		}
		n--
		if _, ok, err := engine.Get(s.engine().Live().DB, mvcc.AppendAttachment(nil, m.Lease, []byte(key))); !ok || err != nil {
			t.Fatalf("key %q has lease %d, but the attachment is missing (%v)", key, m.Lease, err)
		}
		if _, ok := s.Lease(m.Lease); !ok {
			t.Fatalf("key %q has lease %d, which does not exist", key, m.Lease)
		}
	}
	if n != 0 {
		t.Fatalf("%d attachments without a key", n)
	}
}

// checkCachedState checks that the state in memory is the same as after a restart.
func (s *Store) checkCachedState(t testing.TB, newest map[string]mvcc.Meta) {
	t.Helper()
	d := &engine.Database{DB: s.engine().Live().DB}
	d.State.Store(&engine.State{})
	fresh := applier{store: &Store{opt: Options{Tokens: noTokens{}}}}
	must(t, fresh.attach(d))
	is, want := s, fresh.store
	if !maps.Equal(is.leases.byID, want.leases.byID) || is.leases.order != want.leases.order {
		t.Fatalf("leases in memory %v, on disk %v", is.leases.byID, want.leases.byID)
	}
	alarms := func(k *Store) *pb.AlarmResponse { return &pb.AlarmResponse{Alarms: k.Alarms()} }
	if !proto.Equal(alarms(is), alarms(want)) {
		t.Fatalf("alarms in memory %v, on disk %v", is.Alarms(), want.Alarms())
	}
	checkAuth(t, s.applier().auth, fresh.auth)
	if s.Auth() != s.applier().auth {
		t.Fatal("the published users and roles are outdated")
	}
	for key := range newest {
		quick, there, err := s.applier().latest([]byte(key), false)
		must(t, err)
		full, is, err := s.applier().latest([]byte(key), true)
		if err != nil || there != is || quick.Meta != full.Meta || is && quick.Revision != full.Revision {
			t.Fatalf("key %q: cached metadata %v %+v, stored %v %+v (%v)", key, there, quick.Meta, is, full.Meta, err)
		}
	}
	must(t, s.applier().finish())
}

func checkAuth(t testing.TB, is, want *Auth) {
	t.Helper()
	same := is.Enabled() == want.Enabled() && is.Revision() == want.Revision() &&
		slices.Equal(is.Users(), want.Users()) && slices.Equal(is.Roles(), want.Roles())
	for _, name := range want.Roles() {
		a, _ := is.Role(name)
		b, _ := want.Role(name)
		same = same && proto.Equal(a, b)
	}
	for _, name := range want.Users() {
		a, _ := is.User(name)
		b, _ := want.User(name)
		same = same && proto.Equal(a, b)
	}
	if !same {
		t.Fatalf("users and roles in memory %+v, on disk %+v", is, want)
	}
}

// eachEntry visits the entries with lower <= key < upper. visit must move the iterator forward.
func eachEntry(r pebble.Reader, lower, upper []byte, visit func(*pebble.Iterator) error) error {
	return mvcc.VisitEntries(r, lower, upper, func(it *pebble.Iterator) (bool, error) { return true, visit(it) })
}
