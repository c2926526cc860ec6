package typed

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"

	"github.com/musterhq/muster/typed/internal/exact"
)

// A snapshot has one of two formats. Numbers with a stated size are big-endian, and the others are uvarints:
//
//	format 1: snapshotMagic, format, head, the state from its coder
//	format 2: snapshotMagic, format, length up to the state, head, unreported (see extension), and one of
//	          stateExact, the state from package exact
//	          stateCoded, inventory (values, count, paths), the state from its coder
//
//	head: program, version, seq, time
//	      sessions: forgotten, count, and for each: ID, lastSeq, count, and for each slot: number, outcome
//	      keys: forgotten, elapsed, lastTime, count, and for each: key (16 bytes), digest (8 bytes), seq, added, outcome
//
// The fields outcome and unreported, each path, and the state in format 1 are preceded by their length.
const (
	snapshotMagic = "musttyped"
	stateExact    = 1
	stateCoded    = 2
)

// save writes c as a snapshot. Because the snapshot will replace the log, save verifies that it decodes back to the
// same state. If fingerprint is not 0, the decoded state must also have that [exact.Fingerprint].
func (p *program[S, C, R]) save(w io.Writer, c *contents[S, R], fingerprint uint64) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	err := p.saveInFormat(out, c, fingerprint)
	if writeErr := out.Flush(); writeErr != nil {
		return writeErr
	}
	if err == nil {
		p.addReplayStart(c)
		return nil
	}
	return unsavable(fmt.Errorf("the snapshot of %v would not load as the same state: %w", reflect.TypeFor[S](), err))
}

func (p *program[S, C, R]) saveInFormat(out io.Writer, c *contents[S, R], fingerprint uint64) (err error) {
	defer exact.Recover(&err) // Apply may change a faulty clone while it is read
	rules := exact.Rules{Level: exact.Equivalent, Fingerprint: fingerprint}
	if p.states.exact {
		rules.Level = exact.Same
	}
	if rules.Shared, err = exact.FindShared(c.state); err != nil {
		return err
	} else if p.format.isRequired() {
		return p.saveFormat2(out, c, rules)
	}
	return p.saveFormat1(out, c, rules)
}

func (p *program[S, C, R]) saveFormat1(out io.Writer, c *contents[S, R], rules exact.Rules) error {
	state, decoded, err := p.encodeState(c.state)
	if err == nil {
		err = p.compareStates(c.state, decoded, rules)
	}
	if err != nil && !p.states.exact {
		return err
	}
	convert := func(stored []byte) []byte {
		converted, resultErr := p.storedInFormat1(stored)
		err = cmp.Or(err, resultErr)
		return converted
	}
	head := bytes.NewBuffer(p.appendHead(appendUvarints([]byte(snapshotMagic), format1), c, convert))
	_, _ = c.keys.write(head, convert) // writing to a buffer can't fail
	if err != nil {
		p.format.requireSoon()
		return fmt.Errorf("%w; the cluster changes from JSON to an exact format as soon as all members are up and support that", err)
	}
	return writeAll(out, appendUvarints(head.Bytes(), uint64(len(state))), state)
}

func (p *program[S, C, R]) saveFormat2(out io.Writer, c *contents[S, R], rules exact.Rules) error {
	unchanged := func(stored []byte) []byte { return stored }
	// begin writes everything before the state. The keys can take hundreds of megabytes, so they are not buffered.
	begin := func(itemFields []string, last []byte) error {
		beforeKeys := p.appendHead(nil, c, unchanged)
		afterKeys := append(appendBytes(nil, extension{c.keys.windows, itemFields}.insertInto(c.unreported, c.seq)), last...)
		size, _ := c.keys.write(io.Discard, unchanged)
		size += len(beforeKeys) + len(afterKeys)
		err := writeAll(out, appendUvarints([]byte(snapshotMagic), format2, uint64(size)), beforeKeys)
		_, keysErr := c.keys.write(out, unchanged)
		return cmp.Or(err, keysErr, writeAll(out, afterKeys))
	}
	if p.states.exact && !p.states.HasItems {
		if err := begin(nil, []byte{stateExact}); err != nil {
			return err
		}
		decoded, err := streamState(out, c.state, rules.Shared)
		if err != nil {
			return err
		}
		return p.compareStates(c.state, decoded, rules)
	}
	// What precedes the state describes its decoded copy, so the state is encoded into memory first.
	state, decoded, last, err := p.describeState(c.state, rules.Shared)
	if err != nil {
		return err
	}
	itemFields, err := exact.ItemFields(decoded) // before the comparison can fill a cache, as in encodedState.decode
	if err = cmp.Or(err, p.compareStates(c.state, decoded, rules)); err != nil {
		return err
	}
	return cmp.Or(begin(itemFields, last), writeAll(out, state))
}

// describeState encodes the state for format 2, and decodes it again. head is the part of the snapshot that says how
// the state is encoded.
func (p *program[S, C, R]) describeState(state *S, shared exact.Shared) (data []byte, decoded *S, head []byte, err error) {
	if p.states.exact {
		var b bytes.Buffer
		decoded, err = streamState(&b, state, shared)
		return b.Bytes(), decoded, []byte{stateExact}, err
	}
	if data, decoded, err = p.encodeState(state); err != nil {
		return nil, nil, nil, err
	}
	inventory, err := exact.TakeInventory(decoded)
	head = appendUvarints(nil, stateCoded, uint64(inventory.Values), uint64(len(inventory.Fields)))
	for _, path := range inventory.Fields {
		head = appendBytes(head, path)
	}
	return data, decoded, head, err
}

func writeAll(w io.Writer, parts ...[]byte) error {
	for _, part := range parts {
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// appendHead appends the part of a snapshot that precedes the idempotency keys. It passes each stored command
// outcome through convert.
func (p *program[S, C, R]) appendHead(b []byte, c *contents[S, R], convert func([]byte) []byte) []byte {
	b = appendUvarints(b, uint64(p.opt.AppVersion), uint64(c.version), c.seq, uint64(c.time))
	b = appendUvarints(b, c.sessions.forgotten, uint64(len(c.sessions.byID)))
	for _, id := range slices.Sorted(maps.Keys(c.sessions.byID)) {
		s := c.sessions.byID[id]
		b = appendUvarints(b, id, s.lastSeq, uint64(len(s.slots)))
		for _, slot := range s.slots {
			b = appendBytes(appendUvarints(b, slot.number), convert(p.stored(slot.outcome)))
		}
	}
	return b
}

// encodeState encodes the state as JSON or with the program's own encoding, and decodes it again.
func (p *program[S, C, R]) encodeState(state *S) (data []byte, decoded *S, err error) {
	decoded = newState[S]()
	data, err = p.states.encode(state)
	if err == nil {
		err = encodedState{data: data}.decode(p.states, decoded)
	}
	if err != nil {
		if p.states.codec == nil {
			// Package json's errors don't name the offending field. MarshalCommand rejects the same values, with a
			// better error.
			_, withPath := exact.MarshalCommand(state)
			err = cmp.Or(withPath, err)
		}
		return nil, nil, err
	}
	return data, decoded, nil
}

// streamState writes the state with package exact, and returns a decoded copy. It decodes while it writes, so
// the encoded state is never in memory.
func streamState[S any](out io.Writer, state *S, shared exact.Shared) (decoded *S, err error) {
	r, w := io.Pipe()
	defer w.Close() // ends the decoder after a panic
	decoded, done := newState[S](), make(chan error, 1)
	go func() {
		err := exact.Decode(r, decoded, exact.Strict)
		r.CloseWithError(io.ErrClosedPipe)
		done <- err
	}()
	err = exact.Encode(io.MultiWriter(out, w), state, shared)
	w.CloseWithError(err)
	if decodeErr := <-done; err == nil || errors.Is(err, io.ErrClosedPipe) {
		err = cmp.Or(decodeErr, err)
	}
	return decoded, err
}

// compareStates checks that a decoded state equals the original, after rebuilding its derived fields as Load would.
func (p *program[S, C, R]) compareStates(state, decoded *S, rules exact.Rules) error {
	if err := p.states.rebuild(decoded); err != nil {
		return err
	}
	return rules.Compare(state, decoded)
}
