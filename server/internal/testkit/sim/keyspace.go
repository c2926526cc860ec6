package sim

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/history"
	"github.com/musterhq/muster/statemachine"
)

// keyspace adapts package kv's store, with its watches, leases and snapshots, as a state machine for the simulator.
//
// Pebble runs goroutines, so its files at a simulated power failure would not be reproducible. They are therefore kept
// in memory, without faults. The simulated disk holds only a small file that names a checkpoint of the store. Losing or
// damaging that file counts as losing or damaging the checkpoint.
type keyspace struct {
	marker  registers
	files   *vfs.MemFS
	store   *kv.Store
	linked  int // number of checkpoints copied beside the store's own files
	wrote   uint64
	applied uint64
}

// checkpoint is a copy of a store in a directory that never changes.
type checkpoint struct {
	files *vfs.MemFS
	dir   string
}

const (
	storeDir = "/store"
	perImage = 5 // checkpoints are taken this many times less often than registers are written
)

func newKeyspace(r registers) *keyspace {
	r.every *= perImage
	return &keyspace{marker: r, files: vfs.NewMem(), store: kv.New(kv.Options{})}
}

// Open implements statemachine.Machine.
func (k *keyspace) Open(dir string) (uint64, error) {
	k.store = kv.New(kv.Options{FS: k.files, CacheBytes: 64 << 10, FlushBytes: 128 << 10})
	if err := k.files.MkdirAll(storeDir, 0o755); err != nil {
		return 0, err
	}
	if _, err := k.store.Open(storeDir); err != nil {
		return 0, err
	}
	if _, err := k.marker.Open(dir); err != nil {
		return 0, err
	}
	s := &k.marker.state
	k.applied, k.wrote = s.Applied, s.Applied
	if s.Image == 0 {
		return 0, nil
	}
	return s.Applied, k.load(s.Image, s.Applied)
}

// load restores the store from a checkpoint, given the checkpoint's number (starting at 1) and its log index.
func (k *keyspace) load(image int, through uint64) error {
	img := k.marker.w.images[image-1]
	k.linked++
	dir := fmt.Sprintf("/image-%d", k.linked)
	if _, err := vfs.Clone(img.files, k.files, img.dir, dir); err != nil {
		return err
	}
	return k.store.Restore(dir, through)
}

// Apply implements statemachine.Machine.
func (k *keyspace) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	own := make([]statemachine.Entry, len(entries))
	for i, e := range entries {
		_, e.Command = readCommand(e.Command)
		own[i] = e
	}
	results, err := k.store.Apply(through, own)
	if err != nil {
		return nil, err
	}
	k.applied = through
	if through-k.wrote >= k.marker.every {
		k.wrote = through
		if err := k.take(); err != nil {
			return nil, err
		}
		return results, k.marker.write(filepath.Join(k.marker.dir, stateName), false)
	}
	return results, nil
}

// take writes a checkpoint of the store, and remembers its number.
func (k *keyspace) take() error {
	w := k.marker.w
	dir := fmt.Sprintf("/checkpoint-%d", len(w.images)+1)
	if err := k.files.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := k.store.Checkpoint(dir); err != nil {
		return err
	}
	w.images = append(w.images, checkpoint{k.files, dir})
	k.marker.state = state{Applied: k.applied, Image: len(w.images), Values: map[string]string{"weight": strings.Repeat("x", 400)}}
	return nil
}

// Checkpoint implements statemachine.Machine.
func (k *keyspace) Checkpoint(dir string) error {
	if err := k.take(); err != nil {
		return err
	}
	return k.marker.Checkpoint(dir)
}

// Restore implements statemachine.Machine.
func (k *keyspace) Restore(dir string, through uint64) error {
	if err := k.marker.Restore(dir, through); err != nil {
		return err
	}
	k.applied, k.wrote = through, through
	return k.load(k.marker.state.Image, through)
}

// Durable implements statemachine.Machine.
func (k *keyspace) Durable() (uint64, error) { return 0, nil }

// Close implements statemachine.Machine.
func (k *keyspace) Close() error { return k.store.Close() }

func (k *keyspace) at() uint64 { return k.applied }

// differs compares the store's keys, compacted revision and leases with the checker's
// model. It describes the first difference, or returns "".
func (k *keyspace) differs(t *checker) string {
	m := &t.keys
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	resp, err := k.store.Range(context.Background(), all)
	if err != nil {
		return err.Error()
	}
	if _, want := m.now.Do(all); history.Answer(resp, nil) != want {
		return fmt.Sprintf("%s, want %s", history.Answer(resp, nil), want)
	}
	if _, compacted := k.store.Revision(); compacted != m.now.Compacted {
		return fmt.Sprintf("compacted at %d, want %d", compacted, m.now.Compacted)
	}
	leases := k.store.Leases()
	if len(leases) != len(m.now.Leases()) {
		return fmt.Sprintf("leases %v, want %x", leases, m.now.Leases())
	}
	for _, l := range leases {
		if l.TTL != m.now.TTL(l.ID) || l.Remaining != m.noted[l.ID] {
			return fmt.Sprintf("lease %+v, want a TTL of %d, noted %d", l, m.now.TTL(l.ID), m.noted[l.ID])
		}
	}
	return ""
}

// get implements machineState. Reads may ask for the current revision or an older
// one.
func (k *keyspace) get(a *attempt) bool {
	r := a.req.(*pb.RangeRequest) //nolint:forcetypeassert // clients read only by ranges
	resp, err := k.store.Range(context.Background(), r)
	if errors.Is(err, kv.ErrClosed) {
		return false
	}
	a.answer = history.Answer(resp, err)
	a.w.checker.keys.checkRead(a, r, resp, err)
	return true
}

// numbered returns cmd prefixed with the operation number op, as 8 bytes. op is 0 for
// commands that no client sent.
func numbered(op int, cmd []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(op)), cmd...)
}

func readCommand(b []byte) (op int, cmd []byte) {
	return int(binary.BigEndian.Uint64(b)), b[8:]
}
