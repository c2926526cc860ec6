package kv

import (
	"bytes"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/statemachine"
)

// prefetched holds key metadata that was read ahead from disk for upcoming compares and puts. The keys alias the
// commands' memory.
type prefetched struct {
	keys  [][]byte // sorted
	metas []mvcc.RecentEntry
}

// putKeyTag is the protobuf tag of a PutRequest's key, which is encoded first.
const putKeyTag = 1<<3 | byte(protowire.BytesType)

// prefetchPuts looks up the keys of the puts among entries.
func (a *applier) prefetchPuts(entries []statemachine.Entry) error {
	if len(entries) < 2 {
		return nil
	}
	p := &a.putKeys
	for _, e := range entries {
		_, command := splitStamp(e.Command)
		if _, b, _ := splitCaller(command); len(b) > 1 && b[0] == opPut && b[1] == putKeyTag {
			if key, n := protowire.ConsumeBytes(b[2:]); n > 0 {
				p.keys = append(p.keys, key)
			}
		}
	}
	return a.prefetch(p)
}

// prefetchTxn reads in advance the metadata of the keys that a transaction's success branch puts. This usually covers
// the keys in the transaction's comparisons too.
func (a *applier) prefetchTxn(t *pb.TxnRequest) error {
	p := &a.txnKeys
	p.reset()
	for _, op := range t.GetSuccess() {
		if put := op.GetRequestPut(); put != nil {
			p.keys = append(p.keys, put.GetKey())
		}
	}
	return a.prefetch(p)
}

// prefetch reads the metadata of the uncached keys in p from disk. It reads them in sorted order, so that Pebble opens
// each table only once. In random order, each lookup would open a table on every level.
func (a *applier) prefetch(p *prefetched) error {
	p.keys = slices.DeleteFunc(p.keys, func(key []byte) bool {
		_, cached := a.recent.Get(key)
		return cached
	})
	slices.SortFunc(p.keys, bytes.Compare)
	for _, key := range p.keys {
		c, _, err := a.disk.Find(key, mvcc.Revision{Main: math.MaxInt64, Sub: mvcc.Newest}, mvcc.KeysOnly)
		if err != nil {
			return err
		}
		p.metas = append(p.metas, mvcc.RecentEntryOf(&c))
	}
	return nil
}

func (p *prefetched) get(key []byte) (mvcc.RecentEntry, bool) {
	if i, ok := slices.BinarySearchFunc(p.keys, key, bytes.Compare); ok {
		return p.metas[i], true
	}
	return mvcc.RecentEntry{}, false
}

func (p *prefetched) reset() {
	clear(p.keys)
	p.keys, p.metas = p.keys[:0], p.metas[:0]
}
