package typed

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"reflect"
	"slices"

	"github.com/musterhq/muster/statemachine"
)

// contents is everything that is replicated: the application's state, and what this package adds.
type contents[S, R any] struct {
	state    *S
	seq      uint64 // see Info
	time     int64  // in nanoseconds since 1970
	version  int
	sessions sessionTable[R]
	keys     keyTable
}

func newContents[S, R any]() contents[S, R] {
	c := contents[S, R]{state: new(S)}
	c.sessions.byID, c.keys.positions = map[uint64]*session[R]{}, map[keyHash]uint64{}
	makeMaps(reflect.ValueOf(c.state).Elem())
	return c
}

// The format of a snapshot, in the notation of commandFormat:
//
//	snapshotMagic, format, program, version, seq, time
//	sessions: forgotten, count, and for each: ID, lastSeq, count, and for each slot: number, outcome
//	keys: forgotten, elapsed, lastTime, count, and for each: key (16 bytes), digest (8 bytes), seq, added, outcome
//	the encoded state
//
// Each outcome and the state begin with their length.
const (
	snapshotMagic  = "musttyped"
	snapshotFormat = 1
)

// save writes c as a snapshot.
func (p *program[S, C, R]) save(w io.Writer, c *contents[S, R]) error {
	state, err := p.states.encode(c.state)
	if err != nil {
		return fmt.Errorf("%w: encode %v: %w", statemachine.ErrUnsavable, reflect.TypeFor[S](), err)
	}
	out := bufio.NewWriter(w) // keeps the first error for Flush
	write := func(b []byte) { _, _ = out.Write(b) }
	write([]byte(snapshotMagic))
	write(appendUvarints(nil, snapshotFormat, uint64(p.opt.AppVersion), uint64(c.version), c.seq, uint64(c.time)))

	write(appendUvarints(nil, c.sessions.forgotten, uint64(len(c.sessions.byID))))
	for _, id := range slices.Sorted(maps.Keys(c.sessions.byID)) {
		s := c.sessions.byID[id]
		write(appendUvarints(nil, id, s.lastSeq, uint64(len(s.slots))))
		for _, slot := range s.slots {
			write(appendBytes(appendUvarints(out.AvailableBuffer(), slot.number), p.stored(slot.outcome)))
		}
	}

	keys := &c.keys
	write(appendUvarints(nil, keys.forgotten, keys.elapsed, uint64(keys.lastTime), uint64(len(keys.records))))
	for i, k := range keys.records {
		b := binary.BigEndian.AppendUint64(append(out.AvailableBuffer(), k.key[:]...), k.digest)
		write(appendBytes(appendUvarints(b, k.seq, k.added), keys.outcome(i)))
	}

	write(appendUvarints(nil, uint64(len(state))))
	write(state)
	return out.Flush()
}

// load decodes a snapshot.
func (p *program[S, C, R]) load(data []byte) (contents[S, R], error) {
	c := newContents[S, R]()
	r := &reader{data: data}
	if string(r.next(len(snapshotMagic))) != snapshotMagic {
		return c, errMalformed
	}
	format := r.uvarint()
	if format > snapshotFormat {
		return c, errLaterFormat
	}
	writer := r.upTo(math.MaxInt)
	c.version, c.seq, c.time = r.upTo(math.MaxInt), r.uvarint(), int64(r.uvarint())
	c.sessions.load(r)
	c.keys.load(r, p.opt.MaxResultBytes)
	state := r.bytes()
	if r.failed || len(r.data) > 0 || format != snapshotFormat {
		return c, errMalformed
	}
	if c.version > p.opt.AppVersion {
		return c, p.tooOld("the snapshot", c.version)
	}
	decode := p.states.decodeAll
	if writer < p.opt.AppVersion {
		decode = p.states.decode // this version may have removed a field
	}
	if err := decode(state, c.state); err != nil {
		return c, p.notUnderstood("the snapshot", writer, err)
	}
	return c, nil
}

func (t *sessionTable[R]) load(r *reader) {
	t.forgotten = r.uvarint()
	for range r.upTo(maxSessions) {
		id, s := r.uvarint(), &session[R]{lastSeq: r.uvarint()}
		s.slots = make([]slotRecord[R], r.upTo(min(maxSlots, len(r.data)/2)))
		for i := range s.slots {
			s.slots[i].number, s.slots[i].outcome.stored = r.uvarint(), bytes.Clone(r.bytes())
		}
		t.byID[id] = s
	}
}

func (t *keyTable) load(r *reader, maxBytes int) {
	t.forgotten, t.elapsed, t.lastTime = r.uvarint(), r.uvarint(), int64(r.uvarint())
	for range r.count(len(keyHash{})) {
		var k keyRecord
		copy(k.key[:], r.next(len(k.key)))
		k.digest, k.seq, k.added = r.fixed(), r.uvarint(), r.uvarint()
		if _, twice := t.positions[k.key]; twice || r.failed {
			r.fail()
			return
		}
		t.add(k, bytes.Clone(r.bytes()), math.MaxInt, maxBytes)
	}
}

// hash returns the hash of c. If the state has no Hash method, at most the given number of its
// elements are hashed.
func (p *program[S, C, R]) hash(c *contents[S, R], budget int) (uint64, error) {
	var state uint64
	var err error
	switch s := any(c.state).(type) {
	case interface{ Hash() (uint64, error) }:
		state, err = s.Hash()
	case interface{ Hash() uint64 }:
		state = s.Hash()
	default:
		h := hasher{unordered: true}
		state, err = h.hash(reflect.ValueOf(c.state).Elem(), budget), h.err
		if h.partial && !p.warnedPartial.Swap(true) {
			p.opt.Logger.Warn("the state is large, so the members compare only a part of it; give it a Clone or a Hash method",
				"type", reflect.TypeFor[S]().String())
		}
	}
	if err != nil {
		return 0, fmt.Errorf("hash %v: %w", reflect.TypeFor[S](), err)
	}
	counters := mix(mix(c.seq, uint64(c.time)), uint64(c.version))
	return mix(mix(state, counters), mix(c.sessions.hash(), c.keys.hash())), nil
}

// captured is a copy of the contents that later commands don't change.
type captured[S, C, R any] struct {
	program  *program[S, C, R]
	contents contents[S, R]
}

// Save implements statemachine.Saver.
func (c *captured[S, C, R]) Save(w io.Writer) error { return c.program.save(w, &c.contents) }

// Hash implements statemachine.Hasher.
func (c *captured[S, C, R]) Hash() (uint64, error) { return c.program.hash(&c.contents, unlimited) }
