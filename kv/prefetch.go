package kv

import (
	"bytes"
	"math"
	"slices"

	"github.com/musterhq/muster/kv/internal/mvcc"
	"github.com/musterhq/muster/statemachine"
)

// prefetched holds metadata, read from disk in advance, of the keys that the current
// Apply call puts. The keys share memory with the commands.
type prefetched struct {
	keys  [][]byte // sorted
	metas []mvcc.Meta
}

// prefetch looks up the keys of all puts in sorted order, so that Pebble opens each table
// once. In the order of the commands, it would open a table on each level for each key.
func (a *applier) prefetch(entries []statemachine.Entry) error {
	if len(entries) < 2 {
		return nil
	}
	p := &a.prefetched
	for _, e := range entries {
		_, command := splitStamp(e.Command)
		if _, b, _ := splitCaller(command); len(b) > 0 && b[0] == opPut {
			put, ok := decodePlainPut(b[1:])
			if _, cached := a.recent.Get(put.key); ok && !cached {
				p.keys = append(p.keys, put.key)
			}
		}
	}
	slices.SortFunc(p.keys, bytes.Compare)
	for _, key := range p.keys {
		c, _, err := a.disk.Find(key, mvcc.Revision{Main: math.MaxInt64, Sub: mvcc.Newest}, mvcc.KeysOnly)
		if err != nil {
			return err
		}
		p.metas = append(p.metas, c.Meta)
	}
	return nil
}

func (p *prefetched) get(key []byte) (mvcc.Meta, bool) {
	if i, ok := slices.BinarySearchFunc(p.keys, key, bytes.Compare); ok {
		return p.metas[i], true
	}
	return mvcc.Meta{}, false
}

func (p *prefetched) reset() {
	clear(p.keys)
	p.keys, p.metas = p.keys[:0], p.metas[:0]
}
