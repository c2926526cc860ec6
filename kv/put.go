package kv

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/kv/internal/mvcc"
	"github.com/musterhq/muster/kv/internal/prefixquota"
)

// putReply holds the response of a put and its header in one allocation.
type putReply struct {
	resp   pb.PutResponse
	header pb.ResponseHeader
}

func (a *applier) runPut(p put) (*pb.PutResponse, error) {
	if err := a.checkLease(p.lease); err != nil {
		return nil, err
	}
	if err := a.checkPutQuotas(&p); err != nil {
		return nil, err
	}
	return a.put(p)
}

// put writes a new version of a key. It returns [ErrKeyNotFound], and writes nothing, if
// the request sets ignore_value or ignore_lease and the key does not exist. resp is nil
// if no caller on this member waits for it.
func (a *applier) put(p put) (resp *pb.PutResponse, err error) {
	refers := p.ignoreValue || p.ignoreLease
	prev, exists, err := a.latest(p.key, refers || p.prevKV && a.wanted)
	if err != nil {
		return nil, err
	}
	if refers && !exists {
		return nil, ErrKeyNotFound
	}
	value, lease := p.value, p.lease
	if p.ignoreValue {
		value = a.pending.Arena.Clone(prev.Value)
		a.pending.ExtraBytes += len(value)
	}
	if p.ignoreLease {
		lease = prev.Lease
	}
	if a.wanted {
		r := &putReply{}
		r.header.Revision = a.baseRevision + 1
		r.resp.Header = &r.header
		if p.prevKV && exists {
			r.resp.PrevKv = prev.KeyValue()
		}
		resp = &r.resp
	}
	m := mvcc.Meta{Create: a.baseRevision + 1, Version: 1, Lease: lease}
	if exists {
		m.Create, m.Version = prev.Create, prev.Version+1
	}
	a.moveAttachment(p.key, prev.Lease, lease)
	a.quotas.noteChange(p.key, amountOf(p.key, &prev), prefixquota.OfKey(p.key, len(value)))
	a.counters.puts.Add(1)
	a.counters.putBytes.Add(uint64(len(p.key) + len(value)))
	if err := a.write(p.key, value, m); err != nil {
		return nil, err
	}
	a.pending.Changes[len(a.pending.Changes)-1].Replaced = prev.Revision
	return resp, nil
}
