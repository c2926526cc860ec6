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

// A snapshot is written in format 2, and read in both formats. Numbers with a stated size are big-endian, and the others
// are uvarints:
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
	err := p.writeVerified(out, c, fingerprint)
	if writeErr := out.Flush(); writeErr != nil {
		return writeErr
	}
	if err == nil {
		p.addReplayStart(c)
		return nil
	}
	return unsavable(fmt.Errorf("the snapshot of %v would not load as the same state: %w", reflect.TypeFor[S](), err))
}

// writeVerified writes the snapshot, and returns an error unless it decodes to the same state.
func (p *program[S, C, R]) writeVerified(out io.Writer, c *contents[S, R], fingerprint uint64) (err error) {
	defer exact.Recover(&err) // Apply may change a faulty clone while it is read
	rules := exact.Rules{Level: exact.Equivalent, Fingerprint: fingerprint}
	if p.states.exact {
		rules.Level = exact.Same
	}
	if rules.Shared, err = exact.FindShared(c.state); err != nil {
		return err
	}
	// begin writes everything before the state. The keys can take hundreds of megabytes, so they are not buffered.
	begin := func(itemFields []string, last []byte) error {
		beforeKeys := p.head(c)
		afterKeys := append(appendBytes(nil, extension{c.keys.windows, itemFields}.insertInto(c.unreported, c.seq)), last...)
		size, _ := c.keys.write(io.Discard)
		size += len(beforeKeys) + len(afterKeys)
		err := writeAll(out, appendUvarints([]byte(snapshotMagic), format2, uint64(size)), beforeKeys)
		_, keysErr := c.keys.write(out)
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

// describeState encodes the state, and decodes it again. last is the part of the snapshot that says how the state is
// encoded.
func (p *program[S, C, R]) describeState(state *S, shared exact.Shared) (data []byte, decoded *S, last []byte, err error) {
	if p.states.exact {
		var b bytes.Buffer
		decoded, err = streamState(&b, state, shared)
		return b.Bytes(), decoded, []byte{stateExact}, err
	}
	decoded = newState[S]()
	if data, err = p.states.encode(state); err == nil {
		err = encodedState{data: data}.decode(p.states, decoded)
	}
	if err != nil {
		return nil, nil, nil, err
	}
	inventory, err := exact.TakeInventory(decoded)
	last = appendUvarints(nil, stateCoded, uint64(inventory.Values), uint64(len(inventory.Fields)))
	for _, path := range inventory.Fields {
		last = appendBytes(last, path)
	}
	return data, decoded, last, err
}

func writeAll(w io.Writer, parts ...[]byte) error {
	for _, part := range parts {
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// head returns the fields of a snapshot from the program's version to the sessions.
func (p *program[S, C, R]) head(c *contents[S, R]) []byte {
	b := appendUvarints(nil, uint64(p.opt.AppVersion), uint64(c.version), c.seq, uint64(c.time))
	b = appendUvarints(b, c.sessions.forgotten, uint64(len(c.sessions.byID)))
	for _, id := range slices.Sorted(maps.Keys(c.sessions.byID)) {
		s := c.sessions.byID[id]
		b = appendUvarints(b, id, s.lastSeq, uint64(len(s.slots)))
		for _, slot := range s.slots {
			b = appendBytes(appendUvarints(b, slot.number), p.stored(slot.outcome))
		}
	}
	return b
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
