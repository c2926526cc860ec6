package etcdsnap

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sample writes a database with some of everything.
func sample(t *testing.T) (path string, st State, changes []Change) {
	t.Helper()
	for i := range int64(600) {
		kv := &mvccpb.KeyValue{Key: fmt.Append(nil, "key", i), ModRevision: 2 + i/3}
		if i%5 != 0 {
			kv.CreateRevision, kv.Version, kv.Lease, kv.Value = 2, i, i%2, bytes.Repeat([]byte("v"), int(i%40))
		}
		changes = append(changes, Change{kv, uint32(i % 3)})
	}
	st = State{
		Revision: 1000, Compacted: 5, Leases: []Lease{{1, 60, 30}}, Alarms: []*pb.AlarmMember{{MemberID: 1, Alarm: pb.AlarmType_NOSPACE}},
		Auth: Auth{true, 7, []*authpb.User{{Name: []byte("root"), Password: []byte("hash")}}, []*authpb.Role{{Name: []byte("r")}}},
	}
	return writeDatabase(t, st, changes), st, changes
}

func writeDatabase(t *testing.T, st State, changes []Change) (path string) {
	t.Helper()
	records := func(visit func(Record) error) error {
		for _, c := range changes {
			data, err := proto.Marshal(c.Stored())
			if err = cmp.Or(err, visit(Record{c.Position(), c.Deleted(), len(data), data})); err != nil {
				return err
			}
		}
		return nil
	}
	w, err := NewWriter(st, records)
	must(t, err)
	var out bytes.Buffer
	if must(t, w.Write(&out, records)); int64(out.Len()) != w.Size() {
		t.Fatalf("wrote %d bytes, but announced %d", out.Len(), w.Size())
	}
	path = filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(path, out.Bytes(), 0o600))
	return path
}

func readAll(path string) (st State, all []Change, err error) {
	f, err := Open(context.Background(), path)
	if err != nil {
		return st, nil, err
	}
	for last := (Position{}); ; last = all[len(all)-1].Position() {
		more, err := f.Changes(last, 20_000)
		if err != nil || len(more) == 0 {
			return f.State, all, err
		}
		all = append(all, more...)
	}
}

func TestRoundTrip(t *testing.T) {
	path, wantState, want := sample(t)
	st, got, err := readAll(path)
	if err != nil || fmt.Sprint(st) != fmt.Sprint(wantState) || len(got) != len(want) {
		t.Fatalf("read %v and %d changes (%v), want %v and %d", st, len(got), err, wantState, len(want))
	}
	for i := range want {
		if got[i].Sub != want[i].Sub || !proto.Equal(got[i].KeyValue, want[i].KeyValue) {
			t.Fatalf("change %d is %v, want %v", i, got[i], want[i])
		}
	}
}

func TestOpenNamesTheCause(t *testing.T) {
	path, _, _ := sample(t)
	expect := func(want string) {
		t.Helper()
		if _, err := Open(context.Background(), path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	update := func(f func(*bolt.Tx) error) {
		db, err := bolt.Open(path, 0, nil)
		must(t, err)
		must(t, cmp.Or(db.Update(f), db.Close()))
	}
	var root uint64
	update(func(tx *bolt.Tx) error {
		expect("a running etcd")
		root = uint64(tx.Bucket([]byte(keyBucket)).Root())
		return tx.Bucket([]byte(metaBucket)).Put([]byte(storageVersionKey), []byte("3.8.0"))
	})
	expect("from etcd 3.8.0")
	update(func(tx *bolt.Tx) error { return tx.DeleteBucket([]byte(metaBucket)) })
	expect("not a snapshot")

	db, err := os.ReadFile(path)
	must(t, err)
	binary.NativeEndian.PutUint64(db[root*4096+pageHeaderLen+8:], root) // the page is its own child
	must(t, os.WriteFile(path, db, 0o600))
	expect("invalid reference")
	must(t, os.Truncate(path, 5*4096))
	expect("incomplete")
}

// Without a checksum, damage may go unnoticed. But it must not crash the reader.
func TestRandomDamageGivesOneLine(t *testing.T) {
	depth.Slow(t)
	path, _, _ := sample(t)
	db, err := os.ReadFile(path)
	must(t, err)
	out, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	defer out.Close()
	rnd, noticed := rand.New(rand.NewPCG(2, 2)), 0
	for range 1000 {
		b := bytes.Clone(db)
		b[rnd.IntN(len(b)/4096)*4096+rnd.IntN(32<<rnd.IntN(8))] ^= 1 << rnd.IntN(8)
		_, err := out.WriteAt(b, 0)
		must(t, err)
		if _, _, err := readAll(path); err != nil {
			if noticed++; strings.Contains(err.Error(), "\n") {
				t.Errorf("the error has several lines: %v", err)
			}
		}
	}
	if noticed < 300 {
		t.Errorf("only %d of 1000 flipped bits were noticed", noticed)
	}
}

// etcd would use a remaining time for every later renewal, and so expire the lease early.
func TestEtcdSeesNoRemainingTime(t *testing.T) {
	path, _, _ := sample(t)
	db, err := bolt.Open(path, 0, nil)
	must(t, err)
	must(t, cmp.Or(db.Update(func(tx *bolt.Tx) error {
		return tx.Bucket([]byte(metaBucket)).Put([]byte(appliedIndexKey), make([]byte, 8)) // as etcdutl does
	}), db.Close()))
	if st, _, err := readAll(path); err != nil || st.Leases[0] != (Lease{ID: 1, TTL: 60}) {
		t.Errorf("leases %v, %v; want no remaining time", st.Leases, err)
	}
}
