package kv

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// putReply holds the response of a put and its header in one allocation.
type putReply struct {
	resp   pb.PutResponse
	header pb.ResponseHeader
}

func (a *applier) runPut(p *pb.PutRequest) (*pb.PutResponse, error) {
	if err := a.checkLease(p.GetLease()); err != nil {
		return nil, err
	}
	if err := a.checkPutQuotas(p); err != nil {
		return nil, err
	}
	return a.put(p)
}

// put writes a new version of a key. It returns [ErrKeyNotFound], and writes nothing, if
// the request sets ignore_value or ignore_lease and the key does not exist. resp is nil
// if no caller on this member waits for it.
func (a *applier) put(p *pb.PutRequest) (resp *pb.PutResponse, err error) {
	refers := p.GetIgnoreValue() || p.GetIgnoreLease()
	prev, exists, err := a.latest(p.GetKey(), refers || p.GetPrevKv() && a.wanted)
	if err != nil {
		return nil, err
	}
	if refers && !exists {
		return nil, ErrKeyNotFound
	}
	value, lease := p.GetValue(), p.GetLease()
	if p.GetIgnoreValue() {
		value = a.pending.Arena.Clone(prev.Value)
		a.pending.ExtraBytes += len(value)
	}
	if p.GetIgnoreLease() {
		lease = prev.Lease
	}
	if a.wanted {
		r := &putReply{}
		r.header.Revision = a.baseRevision + 1
		r.resp.Header = &r.header
		if p.GetPrevKv() && exists && a.Memory.Take(keyrange.KeyBytes+len(prev.Key)+len(prev.Value)) {
			r.resp.PrevKv = prev.KeyValue()
		}
		resp = &r.resp
	}
	m := mvcc.Meta{Create: a.baseRevision + 1, Version: 1, Lease: lease}
	if exists {
		m.Create, m.Version = prev.Create, prev.Version+1
	}
	a.moveAttachment(p.GetKey(), prev.Lease, lease)
	a.quotas.noteChange(p.GetKey(), amountOf(p.GetKey(), &prev), mvcc.AmountOfKey(p.GetKey(), len(value)))
	a.store.counters.puts.Add(1)
	a.store.counters.putBytes.Add(uint64(len(p.GetKey()) + len(value)))
	if err := a.write(p.GetKey(), value, m); err != nil {
		return nil, err
	}
	a.pending.Changes[len(a.pending.Changes)-1].Replaced = prev.Revision
	return resp, nil
}
