package typed

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/musterhq/muster/typed/internal/exact"
)

// load decodes a snapshot. It returns an error if this program has no place for a part of the data.
func (p *program[S, C, R]) load(from io.Reader) (contents[S, R], error) {
	c, in := newContents[S, R](), bufio.NewReader(from)
	format, head, err := readHead(in)
	if err != nil {
		return c, err
	}
	r := &reader{data: head}
	writer := r.upTo(math.MaxInt)
	c.version, c.seq, c.time = r.upTo(math.MaxInt), r.uvarint(), int64(r.uvarint())
	c.sessions.load(r)
	c.keys.load(r, p.opt.MaxResultBytes)
	if format == format2 {
		c.unreported = bytes.Clone(r.bytes())
	}
	state, err := findState(format, r, in)
	switch {
	case err != nil:
		return c, err
	case r.failed || len(r.data) > 0:
		return c, errMalformed
	case c.version > p.opt.AppVersion:
		return c, p.tooOld("the snapshot", c.version)
	}
	if err := p.decodeState(state, writer, c.state); err != nil {
		if err = p.notUnderstood("the snapshot", writer, err); writer <= p.opt.AppVersion {
			err = fmt.Errorf("%w, convert the state with Options.Migration, or give an obsolete field the type typed.Dropped", err)
		}
		return c, err
	}
	if format == format2 {
		p.format.required.Store(true)
	}
	return c, nil
}

// readHead returns the format version of a snapshot, and the bytes that follow it: all of them in format 1, and those
// before the application's state in format 2.
func readHead(in *bufio.Reader) (format uint64, head []byte, err error) {
	start, err := in.Peek(len(snapshotMagic) + 2*binary.MaxVarintLen64)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, nil, err
	}
	r := reader{data: start}
	magic, format, size := string(r.next(len(snapshotMagic))), r.uvarint(), math.MaxInt
	switch {
	case magic != snapshotMagic || format == 0:
		return 0, nil, errMalformed
	case format > format2:
		return 0, nil, errLaterFormat
	case format == format2:
		size = r.upTo(math.MaxInt)
	}
	_, _ = in.Discard(len(start) - len(r.data)) // these bytes are in the buffer
	head, err = io.ReadAll(io.LimitReader(in, int64(size)))
	return format, head, err
}

// encodedState is the application's state as it is encoded in a snapshot.
type encodedState struct {
	stream    io.Reader // from package exact; nil if the state's coder has written data
	data      []byte
	inventory *exact.Inventory // only in format 2
}

// findState locates the application's encoded state in a snapshot, by reading the last fields of the snapshot's
// header. rest is the part of the snapshot after the header.
func findState(format uint64, head *reader, rest io.Reader) (s encodedState, err error) {
	if format == format1 {
		return encodedState{data: head.bytes()}, nil
	}
	switch head.uvarint() {
	case stateExact:
		return encodedState{stream: rest}, nil
	case stateCoded:
		s.inventory = &exact.Inventory{Values: head.upTo(math.MaxInt)}
		for range head.count(1) {
			s.inventory.Fields = append(s.inventory.Fields, string(head.bytes()))
		}
		s.data, err = io.ReadAll(rest)
		return s, err
	}
	return s, errMalformed
}

func (s encodedState) decode(c coder, state any) error {
	if s.stream != nil {
		return exact.Decode(s.stream, state, exact.Strict)
	}
	if err := c.decode(s.data, state, exact.Strict); err != nil || s.inventory == nil {
		return err
	}
	return s.inventory.Check(state)
}

// decodeState decodes the application's state from a snapshot. writer is the application version of the program that
// saved it.
func (p *program[S, C, R]) decodeState(encoded encodedState, writer int, state *S) error {
	if m := p.opt.Migration; m.covers(writer) {
		return m.migrate(encoded, writer, p.opt.Codec, state)
	}
	err := encoded.decode(p.states, state)
	if _, ownMethods := p.states.codec.(binaryCodec); err != nil || p.states.codec == nil || ownMethods || encoded.inventory != nil {
		return err
	}
	// A snapshot of format 1 doesn't list the fields that held data, so only the size can show that Options.Codec has
	// ignored a field. The size varies a little for equal states, for example with the order of a map.
	again, err := p.states.encode(state)
	if was := len(encoded.data); err == nil && len(again) < was-was/10-64 {
		return fmt.Errorf("the codec has ignored a part of the state: %d bytes were saved, and %d are left", was, len(again))
	}
	return nil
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
