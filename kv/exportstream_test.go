package kv

import (
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// describeDatabase checks a database with bbolt, and returns all its entries.
func describeDatabase(t *testing.T, path string) string {
	t.Helper()
	db, err := bolt.Open(path, 0o600, nil)
	must(t, err)
	defer db.Close()
	var out strings.Builder
	must(t, db.View(func(tx *bolt.Tx) error {
		for err := range tx.Check() {
			t.Error(err)
		}
		return tx.ForEach(func(name []byte, b *bolt.Bucket) error {
			fmt.Fprintf(&out, "%s\n", name)
			return b.ForEach(func(key, _ []byte) error {
				_, err := fmt.Fprintf(&out, "%q %q\n", key, b.Get(key)) // Get uses the branches
				return err
			})
		})
	}))
	must(t, db.Update(func(tx *bolt.Tx) error { return tx.Bucket([]byte("key")).Put([]byte("new"), nil) })) // as a restore does
	return out.String()
}

func TestStreamedExportEqualsTheFile(t *testing.T) {
	d := &driver{TB: t, Store: New(smallOptions(vfs.Default))}
	_, err := d.Open(t.TempDir())
	must(t, err)
	defer d.Close()
	rnd := rand.New(rand.NewPCG(1, 2))
	for _, writes := range []int{0, 1, 30, 1500} {
		for i := range writes {
			key := fmt.Append(nil, "key", rnd.IntN(400))
			switch rnd.IntN(20) {
			case 0:
				d.applyCommand(EncodeDeleteRange(&pb.DeleteRangeRequest{Key: key, RangeEnd: append(key[:len(key):len(key)], 'z')}))
			case 1:
				d.applyCommand(EncodeLeaseGrant(&pb.LeaseGrantRequest{ID: int64(i + 1), TTL: 100}))
			default:
				d.applyCommand(EncodePut(&pb.PutRequest{Key: key, Value: make([]byte, []int{0, 10, 200, 5000}[rnd.IntN(4)])}))
			}
		}
		if current, _ := d.Revision(); writes > 1 {
			d.setQuota("other", 1, 2)
			d.applyCommand(EncodeCompaction(&pb.CompactionRequest{Revision: current / 2}))
		}
		want := describeDatabase(t, exportFile(t, d.Store))
		for _, window := range []int{exportWindowBytes, 10_000} {
			e, err := d.exportStream(t.Context(), window)
			must(t, err)
			b, err := io.ReadAll(e)
			must(t, err)
			must(t, e.Close())
			path := filepath.Join(t.TempDir(), "db")
			must(t, os.WriteFile(path, b, 0o600))
			importFile(t, path, FoundingOptions{}) // before describeDatabase changes the file
			if int64(len(b)) != e.Size || describeDatabase(t, path) != want {
				t.Errorf("after %d writes, with a window of %d bytes: the exports differ", writes, window)
			}
		}
	}
	unread, err := d.exportStream(t.Context(), exportWindowBytes)
	must(t, err)
	must(t, unread.Close())
}
