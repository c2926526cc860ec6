package formation

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/musterhq/muster/internal/network/wire"
)

// Clone returns an independent copy of f. Effects that were not taken yet are
// in both.
func (f *Formation) Clone() *Formation {
	c := *f
	c.peers = slices.Clone(f.peers)
	if f.attempt != nil {
		t := *f.attempt
		t.answered, t.reported = slices.Clone(t.answered), slices.Clone(t.reported)
		c.attempt = &t
	}
	c.out.Calls = slices.Clone(f.out.Calls)
	c.out.Replies = slices.Clone(f.out.Replies)
	c.out.Events = slices.Clone(f.out.Events)
	return &c
}

// Fingerprint returns a hash that is equal for two Formations with the same
// Config if and only if they behave alike. It ignores durations that appear
// only in reasons.
func (f *Formation) Fingerprint() [sha256.Size]byte {
	b := appendDurable(nil, f.d)
	b = appendInts(b, int(f.highest), f.idleTicks, f.preempted, f.joinWait, bit(f.done), bit(f.otherAttempt), bit(f.joinInFlight))
	b = appendString(append(b, f.joinCluster[:]...), f.joinAddr)
	if f.joinReply != nil {
		b = appendString(b, string(f.joinReply.Status))
	}
	for i := range f.peers {
		b = appendPeer(b, &f.peers[i])
	}
	for _, e := range f.unsaved {
		b = appendString(b, e.Addr)
	}
	for _, i := range f.lastVisible {
		b = append(b, i[:]...)
	}
	if t := f.attempt; t != nil {
		b = appendBallot(appendBallot(b, t.ballot), t.highest)
		b = appendString(appendString(b, string(t.genesis)), string(t.highestGenesis))
		for _, raw := range t.reported {
			b = appendString(b, string(raw))
		}
		for i, x := range t.founders {
			b = append(b, x.id.Incarnation[:]...)
			b = appendInts(b, bit(t.answered[i]))
		}
	}
	if f.blocked != nil {
		for _, x := range f.blocked.founders {
			b = append(b, x.id.Incarnation[:]...)
		}
	}
	return sha256.Sum256(b)
}

func appendDurable(b []byte, d Durable) []byte {
	b = appendString(b, string(d.Stage))
	b = appendBallot(appendBallot(b, d.Promised), d.Accepted)
	b = appendString(b, string(d.Genesis))
	b = append(append(b, d.ClusterID[:]...), byte(bit(d.Founded)))
	for _, e := range d.Evidence {
		b = appendString(b, e.Addr)
	}
	for _, id := range d.Abandoned {
		b = append(b, id[:]...)
	}
	return b
}

func appendPeer(b []byte, p *peer) []byte {
	b = appendString(b, p.addr)
	b = appendInts(b, bit(p.self), bit(p.live), bit(p.hasHello), bit(p.probing), bit(p.probed), bit(p.namesSelf),
		bit(p.refusal != nil), bit(p.discovered), bit(p.hasEvidence), bit(p.seed), bit(p.closed), p.listedUntil)
	for _, addr := range p.silent {
		b = appendString(b, addr)
	}
	b = appendInts(b, p.wait[:]...)
	b = append(append(b, p.hello.Self.Incarnation[:]...), p.hello.ClusterID[:]...)
	b = appendInts(b, p.hello.Protocol, bit(p.hello.Stage == wire.InCluster), bit(p.hello.Stage == wire.Removed))
	b = appendInts(b, p.hello.Expect, bit(p.hello.Stage == wire.Accepted))
	for _, i := range p.sees {
		b = append(b, i[:]...)
	}
	b = append(appendString(b, p.hello.Cluster), p.hello.Pin[:]...)
	for _, s := range p.hello.Seeds {
		b = appendString(b, s)
	}
	return b
}

func appendBallot(b []byte, x wire.Ballot) []byte {
	return append(binary.BigEndian.AppendUint64(b, x.Counter), x.Node[:]...)
}

func appendString(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func appendInts(b []byte, ints ...int) []byte {
	for _, i := range ints {
		b = binary.AppendVarint(b, int64(i))
	}
	return b
}

func bit(v bool) int {
	if v {
		return 1
	}
	return 0
}
