package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// hashOf returns the hash of a member's keys at a revision. It waits until the
// member has that revision.
func hashOf(t *testing.T, m *member, rev int64) *clientv3.HashKVResponse {
	t.Helper()
	c := dial(t, m)
	return ask(t, fmt.Sprintf("the hash of %s at revision %d", m.Name, rev), func(ctx context.Context) (*clientv3.HashKVResponse, error) {
		return c.HashKV(ctx, m.Client, rev)
	})
}

// A snapshot is saved during writes. A cluster restored from the snapshot has exactly the
// old cluster's data at one revision, and can add members.
func TestSnapshotUnderLoadThenRestore(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	c := dial(t, ms...)
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ; {
			select {
			case <-stop:
				return
			default:
			}
			v := fmt.Sprint(i)
			ctx, cancel := context.WithTimeout(context.Background(), attempt)
			_, err := c.Txn(ctx).Then(clientv3.OpPut("a", v), clientv3.OpPut("b", v), clientv3.OpPut("key"+v, v)).Commit()
			cancel()
			if err == nil { // otherwise another member may have become the leader: write the same again
				i++
			}
		}
	}()
	source := dial(t, ms[1])
	eventually(t, "the member that is saved has some writes", func() bool { return get(t, source, "key20") != "" })
	file := filepath.Join(t.TempDir(), "backup")
	if out, code := muster(t, "snapshot", "save", file, "--endpoint", ms[1].Client); code != 0 {
		t.Fatalf("snapshot save: %d\n%s", code, out)
	}
	close(stop)
	<-done

	first := newMember(t, "r1")
	if out, code := muster(t, "restore", file, keepRevisions, "--name", first.Name, "--data-dir", first.Dir); code != 0 {
		t.Fatalf("restore: %d\n%s", code, out)
	}
	all := []*member{first}
	for i := range 2 {
		all = append(all, newMember(t, fmt.Sprint("r", i+2), "--join-only", "--seeds", first.Peer))
	}
	for _, m := range all {
		m.start()
	}
	was := ready(t, ms...)
	if is := ready(t, all...); is == was {
		t.Fatal("the restored cluster has the ID of the old one")
	}
	voters(t, first, 3)
	a, b := get(t, dial(t, all...), "a"), get(t, dial(t, all...), "b")
	if a != b || a == "" {
		t.Errorf("a is %q and b %q, which one transaction wrote", a, b)
	}
	restored := hashOf(t, first, 0)
	if restored.HashRevision < 22 {
		t.Errorf("the restored cluster is at revision %d", restored.HashRevision)
	}
	for _, m := range append(ms, all...) {
		if h := hashOf(t, m, restored.HashRevision); h.Hash != restored.Hash || h.CompactRevision != restored.CompactRevision {
			t.Errorf("%s has the hash %08x at revision %d, the restored cluster %08x", m.Name, h.Hash, restored.HashRevision, restored.Hash)
		}
	}
	put(t, dial(t, all...), "after", "1")
}

// When one member exceeds its quota, all members refuse puts. Deleting, compacting and
// clearing the alarm is enough to recover.
func TestQuota(t *testing.T) {
	t.Parallel()
	ms := founders(t, 3)
	for i, m := range ms {
		if i == 2 {
			m.Flags = append(m.Flags, "--quota-backend-bytes", "200000")
		}
		m.start()
	}
	ready(t, ms...)
	c := dial(t, ms[0])
	value := randomText(20_000)
	eventually(t, "puts are refused", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		_, err := c.Put(ctx, "a", value)
		return err != nil && err.Error() == "etcdserver: mvcc: database space exceeded"
	})
	eventually(t, "the member tells of the alarm, which the one that refused has heard of first", func() bool {
		s, err := c.Status(context.Background(), ms[2].Client)
		return err == nil && s.DbSizeQuota == 200_000 && len(s.Errors) == 1
	})
	gone, err := c.Delete(context.Background(), "a")
	if err != nil {
		t.Fatalf("a delete: %v", err)
	}
	if _, err := c.Compact(context.Background(), gone.Header.Revision); err != nil {
		t.Fatalf("a compaction: %v", err)
	}
	eventually(t, "the space is given back", func() bool {
		s, err := c.Status(context.Background(), ms[2].Client)
		return err == nil && s.DbSizeInUse < 50_000
	})
	if _, err := c.AlarmDisarm(context.Background(), &clientv3.AlarmMember{}); err != nil {
		t.Fatal(err)
	}
	put(t, c, "a", value)
}

// A member whose store was changed by hand is found, named, and stops the writes
// of all until it was replaced.
func TestCorruptMemberIsFound(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	for _, m := range ms {
		m.Flags = append(m.Flags, "--corrupt-check-time", "1s", "--initial-corrupt-check")
		m.start()
	}
	ready(t, ms...)
	c := dial(t, ms...)
	put(t, c, "a", "1")
	good := leader(t, ms)
	bad := follower(ms, good)
	same(t, good, bad)
	s, err := bad.status()
	if err != nil {
		t.Fatal(err)
	}
	bad.term()
	tamper(t, filepath.Join(bad.Dir, "machine"))
	bad.start()
	ready(t, ms...)
	ctx := context.Background()
	eventually(t, "the alarm is raised", func() bool {
		_, _ = c.Put(ctx, "a", "2") // what was changed are revisions to come
		list, err := c.AlarmList(ctx)
		return err == nil && len(list.Alarms) == 1 && list.Alarms[0].MemberID == uint64(s.Self.ID) && list.Alarms[0].Alarm == pb.AlarmType_CORRUPT
	})
	if _, err := c.Put(ctx, "a", "3"); !errors.Is(err, rpctypes.ErrCorrupt) {
		t.Errorf("a put with a corrupt member: %v", err)
	}
	for _, m := range ms {
		eventually(t, m.Name+" tells of it", func() bool { return strings.Contains(m.why(), "alarm_corrupt") })
	}
	bad.term()
	if err := os.RemoveAll(bad.Dir); err != nil {
		t.Fatal(err)
	}
	bad.start()
	eventually(t, "the new member holds what the others do", func() bool {
		s, err := bad.status()
		return err == nil && s.Stage == "member" && hashOf(t, bad, 0).Hash == hashOf(t, good, 0).Hash
	})
	c = dial(t, good) // other members may learn later that the alarm is disarmed
	if _, err := c.AlarmDisarm(ctx, &clientv3.AlarmMember{}); err != nil {
		t.Fatal(err)
	}
	put(t, c, "a", "4")
}

// tamper bumps the revision of the stopped store in the given directory, so that the store
// diverges from the other members.
func tamper(t *testing.T, machine string) {
	t.Helper()
	db, err := filepath.Glob(filepath.Join(machine, "db-*"))
	if err != nil || len(db) != 1 {
		t.Fatalf("the databases in %s: %v, %v", machine, db, err)
	}
	as := t.TempDir()
	if err := os.Symlink(db[0], filepath.Join(as, "db")); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.PrepareFounding(vfs.Default, as, kv.FoundingOptions{BumpRevision: 1}); err != nil {
		t.Fatal(err)
	}
}
