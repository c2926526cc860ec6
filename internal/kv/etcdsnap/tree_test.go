package etcdsnap

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// emptyWithBolt deletes the entries of a bucket with bbolt, as etcd's compaction does. It begins with the last one.
func emptyWithBolt(t *testing.T, path, bucket string, want int, rnd *rand.Rand) {
	t.Helper()
	defer os.Remove(path)
	file, err := os.ReadFile(path)
	must(t, err)
	for ; len(file) > 0; file = file[pageLen*(1+binary.NativeEndian.Uint32(file[12:])):] {
		if binary.NativeEndian.Uint16(file[8:]) == branchFlag && binary.NativeEndian.Uint16(file[10:]) < 2 {
			t.Fatalf("with %d entries, a branch page has fewer than two elements", want)
		}
	}
	db, err := bolt.Open(path, 0, &bolt.Options{NoSync: true, NoGrowSync: true})
	must(t, err)
	defer db.Close()
	for count := 1; want > 0; count = 1 + rnd.IntN(want+1) {
		must(t, db.Update(func(tx *bolt.Tx) error {
			for err := range tx.Check() {
				t.Error(err)
			}
			var keys [][]byte
			b := tx.Bucket([]byte(bucket))
			must(t, b.ForEach(func(key, _ []byte) error { keys = append(keys, bytes.Clone(key)); return nil }))
			if len(keys) != want {
				t.Fatalf("the bucket has %d entries, want %d", len(keys), want)
			}
			if slices.Reverse(keys); count > 1 && rnd.IntN(2) == 0 {
				rnd.Shuffle(want, func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
			}
			for _, key := range keys[:min(count, want)] {
				must(t, b.Delete(key))
				want--
			}
			return nil
		}))
	}
}

func TestBoltCanDeleteFromEveryShape(t *testing.T) {
	depth.NoRace(t)
	rnd := rand.New(rand.NewPCG(1, 1))
	withValues := func(count int, size func() int) {
		var changes []Change
		for i := range int64(count) {
			kv := &mvccpb.KeyValue{Key: fmt.Append(nil, i), ModRevision: i + 2}
			if n := size(); n > 0 {
				kv.CreateRevision, kv.Version, kv.Value = i+2, 1, make([]byte, n)
			}
			changes = append(changes, Change{KeyValue: kv})
		}
		emptyWithBolt(t, writeDatabase(t, State{Revision: 1}, changes), keyBucket, count, rnd)
	}
	for count := 364; count < 376; count++ { // the first branch page overflows
		withValues(count, func() int { return 1200 })
	}
	for range 30 {
		bits := 1 + rnd.IntN(15)
		withValues(rnd.IntN(2<<rnd.IntN(11)), func() int { return rnd.IntN(1 << rnd.IntN(bits)) })
	}
	for _, length := range []int{300, 1300, 2040, 5000} { // long keys make deep trees
		var st State
		for i := range 40 {
			st.Auth.Roles = append(st.Auth.Roles, &authpb.Role{Name: fmt.Appendf(nil, "%0*d", length-rnd.IntN(30), i)})
			emptyWithBolt(t, writeDatabase(t, st, nil), roleBucket, i+1, rnd)
		}
	}
}
