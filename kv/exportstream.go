package kv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/kv/internal/engine"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// exportStream returns an export that needs no disk space, because it is written while it is read. Until it is closed,
// the store keeps the history that it contains.
func (s *Store) exportStream(ctx context.Context, windowBytes int) (*Export, error) {
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	measured, done := make(chan int64, 1), make(chan error, 1)
	go func() {
		// End a write that waits for the reader when ctx ends. It would keep the store from being closed.
		defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
		err := s.readSnapshot(func(sn *pebble.Snapshot, st *engine.State) error {
			exported, err := exportState(sn, st)
			if err != nil {
				return err
			}
			ordered := &orderedVersions{db: sn, state: st, windowBytes: windowBytes}
			stream := etcdsnap.Stream{State: exported, Changes: func(withValues bool, visit func(etcdsnap.Change, int) error) error {
				return ordered.each(ctx, withValues, visit)
			}}
			size, err := stream.Measure()
			if err != nil {
				return err
			}
			measured <- size
			return stream.WriteDatabase(w)
		})
		w.CloseWithError(err)
		close(measured)
		done <- err
		close(done)
	}()
	size, ok := <-measured
	if !ok {
		cancel()
		return nil, <-done
	}
	return &Export{Size: size, from: &exportedStream{r, cancel, done}}, nil
}

// exportedStream is an export that a goroutine writes.
type exportedStream struct {
	io.Reader
	cancel context.CancelFunc
	done   <-chan error
}

func (s *exportedStream) release() error {
	s.cancel()
	<-s.done // Read has returned its error
	return nil
}

// exportWindowBytes limits the memory that exportStream uses to sort key versions by revision, in bytes. Only their
// keys are held in memory, not their values.
const exportWindowBytes = 64 << 20

// orderedVersions lists the versions of all keys in the order of revisions. The store has them in the order of keys, so
// it is scanned once for each window of revisions whose keys fit into memory.
type orderedVersions struct {
	db          pebble.Reader
	state       *engine.State
	windowBytes int

	only []listedVersion // all versions, if they fit into one window
}

// listedVersion is a key version without its value.
type listedVersion struct {
	key []byte
	mvcc.Revision
	mvcc.Meta
	valueLen int
}

func (v listedVersion) bytes() int { return len(v.key) + 80 }

// each implements [etcdsnap.Stream.Changes].
func (o *orderedVersions) each(ctx context.Context, withValues bool, visit func(etcdsnap.Change, int) error) error {
	var after mvcc.Revision
	for {
		window, isLast := o.only, true
		if window == nil {
			var err error
			if window, isLast, err = o.window(ctx, after); err != nil {
				return err
			}
			if isLast && after == (mvcc.Revision{}) {
				o.only = window
			}
		}
		for part := range slices.Chunk(window, 1024) {
			if err := cmp.Or(ctx.Err(), o.visit(part, withValues, visit)); err != nil {
				return err
			}
		}
		if isLast {
			return nil
		}
		after = window[len(window)-1].Revision
	}
}

// window returns the next key versions after a revision, in order, as many as fit into memory.
func (o *orderedVersions) window(ctx context.Context, after mvcc.Revision) (list []listedVersion, isLast bool, err error) {
	order := func(a, b listedVersion) int { return cmp.Or(cmp.Compare(a.Main, b.Main), cmp.Compare(a.Sub, b.Sub)) }
	var end mvcc.Revision // the first revision that was left out
	size, isLast := 0, true
	err = eachVersion(ctx, o.db, o.state.Current, o.state.Compacted, withEvents, func(c mvcc.Change) error {
		if !after.Less(c.Revision) || !isLast && !c.Less(end) {
			return nil
		}
		v := listedVersion{bytes.Clone(c.Key), c.Revision, c.Meta, len(c.Value)}
		list = append(list, v)
		if size += v.bytes(); size <= o.windowBytes || len(list) < 2 {
			return nil
		}
		slices.SortFunc(list, order)
		keep := len(list) * 3 / 4
		end, isLast = list[keep].Revision, false
		for _, v := range list[keep:] {
			size -= v.bytes()
		}
		list = slices.Delete(list, keep, len(list))
		return nil
	})
	slices.SortFunc(list, order)
	return list, isLast, err
}

func (o *orderedVersions) visit(list []listedVersion, withValues bool, visit func(etcdsnap.Change, int) error) (err error) {
	it, err := o.db.NewIter(nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var r mvcc.Reader // used to decode versions
	var seek []byte
	kv := &mvccpb.KeyValue{}
	for _, v := range list {
		c := mvcc.Change{Key: v.key, Revision: v.Revision, Meta: v.Meta}
		if withValues && v.valueLen > 0 {
			seek = mvcc.AppendSuffix(mvcc.AppendPrefix(seek[:0], v.key), v.Revision)
			if !it.SeekPrefixGE(seek) {
				return cmp.Or(it.Error(), fmt.Errorf("key %q has no version at revision %d", v.key, v.Main))
			}
			if c, err = r.Decode(it); err != nil {
				return err
			}
		}
		if err := visit(exportChange(kv, &c), v.valueLen); err != nil {
			return err
		}
	}
	return nil
}
