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
//	format 2: snapshotMagic, format, length up to the state, head, unreported (see keyWindows.insertInto), and one of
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
// same state.
func (p *program[S, C, R]) save(w io.Writer, c *contents[S, R]) error {
	out := bufio.NewWriter(w) // keeps the first error for Flush
	shared, err := exact.FindShared(c.state)
	rules := exact.Rules{Level: exact.Equivalent, Shared: shared}
	if p.states.exact {
		rules.Level = exact.Same
	}
	switch {
	case err != nil:
	case p.format.isRequired():
		err = p.saveFormat2(out, c, rules)
	default:
		err = p.saveFormat1(out, c, rules)
	}
	if writeErr := out.Flush(); writeErr != nil {
		return writeErr
	}
	if err == nil {
		p.addReplayStart(c)
		return nil
	}
	return unsavable(fmt.Errorf("the snapshot of %v would not load as the same state: %w", reflect.TypeFor[S](), err))
}

func (p *program[S, C, R]) saveFormat1(out io.Writer, c *contents[S, R], rules exact.Rules) error {
	state, _, err := p.encodeState(c.state, rules)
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
	begin := func(afterKeys []byte) error {
		beforeKeys := p.appendHead(nil, c, unchanged)
		size, _ := c.keys.write(io.Discard, unchanged)
		size += len(beforeKeys) + len(afterKeys)
		err := writeAll(out, appendUvarints([]byte(snapshotMagic), format2, uint64(size)), beforeKeys)
		_, keysErr := c.keys.write(out, unchanged)
		return cmp.Or(err, keysErr, writeAll(out, afterKeys))
	}
	head := appendBytes(nil, c.keys.windows.insertInto(c.unreported, c.seq))
	if p.states.exact {
		return cmp.Or(begin(append(head, stateExact)), p.streamState(out, c.state, rules))
	}
	state, decoded, err := p.encodeState(c.state, rules)
	if err != nil {
		return err
	}
	inventory, err := exact.TakeInventory(decoded)
	head = appendUvarints(head, stateCoded, uint64(inventory.Values), uint64(len(inventory.Fields)))
	for _, path := range inventory.Fields {
		head = appendBytes(head, path)
	}
	return cmp.Or(err, begin(head), writeAll(out, state))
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

// encodeState encodes the state as JSON or with the program's own encoding, and verifies that it decodes unchanged.
func (p *program[S, C, R]) encodeState(state *S, rules exact.Rules) (data []byte, decoded *S, err error) {
	decoded = newState[S]()
	data, err = p.states.encode(state)
	if err == nil {
		err = p.states.decode(data, decoded, exact.Strict)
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
	return data, decoded, p.compareStates(state, decoded, rules)
}

// streamState writes the state with package exact, and verifies the result. It decodes while it writes, so
// the encoded state is never in memory.
func (p *program[S, C, R]) streamState(out io.Writer, state *S, rules exact.Rules) error {
	r, w := io.Pipe()
	decoded, done := newState[S](), make(chan error)
	go func() {
		err := exact.Decode(r, decoded, exact.Strict)
		r.CloseWithError(io.ErrClosedPipe)
		done <- err
	}()
	err := exact.Encode(io.MultiWriter(out, w), state, rules.Shared)
	w.CloseWithError(err)
	if decodeErr := <-done; err == nil || errors.Is(err, io.ErrClosedPipe) {
		err = cmp.Or(decodeErr, err)
	}
	if err != nil {
		return err
	}
	return p.compareStates(state, decoded, rules)
}

// compareStates checks that a decoded state equals the original, after rebuilding its derived fields as Load would.
func (p *program[S, C, R]) compareStates(state, decoded *S, rules exact.Rules) error {
	if err := p.states.rebuild(decoded); err != nil {
		return err
	}
	byItems, err := rules.Compare(state, decoded)
	if err != nil || !byItems {
		return err
	}
	// The hash of a type with only one field depends on the order of its items. A member that loaded them in another
	// order would be reported as diverged.
	for _, budget := range []int{pauseBudget, unlimited} {
		before, _, partial, _ := exact.Hash(state, budget)
		if after, _, _, _ := exact.Hash(decoded, budget); after != before && !p.hashes {
			return errors.New("the copy has the same items, but another hash; encode them in their order, or add a Hash method")
		} else if !partial {
			break
		}
	}
	if _, ownMethods := p.states.codec.(binaryCodec); p.states.codec != nil && !ownMethods {
		return exact.SameEncoding(p.states.encode, state, decoded) // Compare knows only the methods of types
	}
	return nil
}
