package watch

import (
	"cmp"
	"fmt"
	"log/slog"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// testStore writes changes to a database, and publishes them to a hub.
type testStore struct {
	testing.TB
	*Hub
	db      *engine.Database
	writer  mvcc.Writer
	current int64
}

func newTestStore(t testing.TB) *testStore {
	t.Helper()
	e := engine.New(engine.Options{FS: vfs.NewMem(), CacheBytes: 8 << 20, FlushBytes: 8 << 20, Logger: slog.New(slog.DiscardHandler)})
	must(t, e.FS.MkdirAll("kv", 0o755))
	must(t, e.Open("kv", func(*engine.Database) error { return nil }))
	t.Cleanup(func() { must(t, e.Close()) })
	return &testStore{TB: t, Hub: NewHub(e), db: e.Live(), current: 1}
}

// put writes a new key in a revision of its own.
func (s *testStore) put(key, value string) {
	s.Helper()
	s.write(mvcc.Change{Key: []byte(key), Value: []byte(value), Meta: mvcc.Meta{Create: s.current + 1, Version: 1}})
}

// write writes changes in one revision.
func (s *testStore) write(changes ...mvcc.Change) {
	s.Helper()
	s.current++
	for i := range changes {
		changes[i].Revision = mvcc.Revision{Main: s.current, Sub: uint32(i)}
	}
	b := s.db.DB.NewBatch()
	must(s, cmp.Or(s.writer.Write(b, changes), b.Commit(pebble.NoSync)))
	s.db.Publish(&engine.State{Current: s.current, Compacted: -1})
	s.Publish(changes, s.current)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// pollAll returns a text with all available events of a group.
func pollAll(t *testing.T, g *Group) (out string) {
	t.Helper()
	for more := true; more; {
		var b *Batch
		var err error
		b, more, err = g.Poll()
		must(t, err)
		if b == nil {
			continue
		}
		for _, e := range b.Events {
			out += fmt.Sprintf(" %s=%s@%d", e.Kv.Key, e.Kv.Value, e.Kv.ModRevision)
		}
	}
	return out
}
