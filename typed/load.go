package typed

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"math"

	"github.com/musterhq/muster/typed/internal/exact"
)

// load decodes a snapshot. It returns an error if the snapshot has data that this program's types can't hold.
func (p *program[S, C, R]) load(from io.Reader) (contents[S, R], error) {
	c := newContents[S, R]()
	state, err := c.read(from, p.opt.MaxResultBytes)
	switch {
	case err != nil:
		return c, err
	case c.version > p.opt.AppVersion:
		return c, p.tooOld("the snapshot", c.version)
	}
	if err := p.decodeState(state, c.state); err != nil {
		if err = p.notUnderstood("the snapshot", state.writer, err); state.writer <= p.opt.AppVersion {
			err = fmt.Errorf("%w, convert the state with Options.Migration, or give an obsolete field the type typed.Dropped (not with gob)", err)
		}
		return c, err
	}
	return c, nil
}

// encodedState is the application's state as it is encoded in a snapshot.
type encodedState struct {
	format    uint64
	writer    int       // application version of the program that has saved the snapshot
	stream    io.Reader // from package exact; nil if the state's coder has written data
	data      []byte
	inventory *exact.Inventory // only in format 2

	itemFields []string // see exact.ItemFields
}

// read decodes a snapshot's metadata and duplicate-detection tables into c, and returns the application's state
// undecoded.
func (c *contents[S, R]) read(from io.Reader, maxResultBytes int) (s encodedState, err error) {
	in := new(exact.NewInput(nil, from))
	magic, head := string(in.Take(len(snapshotMagic))), in
	rest := func() io.Reader { return io.MultiReader(bytes.NewReader(in.Buffered()), from) }
	var unread io.LimitedReader // in format 2, what follows the length; N counts the bytes up to the state
	switch s.format = in.Uvarint(); {
	case magic != snapshotMagic || s.format == 0:
		return s, cmp.Or(in.Err(), errMalformed)
	case s.format > format2:
		return s, errLaterFormat
	case s.format == format2:
		unread.N = int64(in.UpTo(math.MaxInt))
		unread.R = rest()
		head = new(exact.NewInput(nil, &unread))
	}
	s.writer, c.version = head.UpTo(math.MaxInt), head.UpTo(math.MaxInt)
	c.seq, c.time = head.Uvarint(), int64(head.Uvarint())
	c.sessions.load(head)
	valid := c.keys.load(head, maxResultBytes)
	if s.format == format1 {
		size := head.UpTo(math.MaxInt)
		s.data, err = io.ReadAll(rest())
		valid = valid && len(s.data) == size
	} else {
		c.unreported = bytes.Clone(head.Bytes())
		x := readExtension(c.unreported, c.seq)
		c.keys.windows, s.itemFields = x.windows, x.itemFields
		switch head.Uvarint() {
		case stateExact:
			s.stream = unread.R
		case stateCoded:
			s.inventory = &exact.Inventory{Values: head.UpTo(math.MaxInt)}
			for range head.Length() {
				s.inventory.Fields = append(s.inventory.Fields, string(head.Bytes()))
			}
			s.data, err = io.ReadAll(unread.R)
		default:
			valid = false
		}
		valid = valid && len(head.Buffered()) == 0 && unread.N == 0
	}
	if err = cmp.Or(in.Err(), head.Err(), err); err == nil && !valid {
		err = errMalformed
	}
	return s, err
}

// decode decodes s into state. It returns an error if the type of state has no place for a part of the data.
func (s encodedState) decode(c coder, state any) (err error) {
	if s.stream != nil {
		err = exact.Decode(s.stream, state, exact.Strict)
	} else if err = c.decode(s.data, state, exact.Strict); err == nil && c.codec != nil {
		err = exact.CheckLoss(s.data, state, c.codec.Marshal, c.codec.Unmarshal)
	}
	if err == nil && s.inventory != nil {
		err = s.inventory.Check(state)
	}
	if err != nil {
		return err
	}
	return exact.CheckItemFields(s.itemFields, state)
}

// decodeState decodes the application's state from a snapshot.
func (p *program[S, C, R]) decodeState(encoded encodedState, state *S) error {
	if m := p.opt.Migration; m.covers(encoded.writer) {
		return m.migrate(encoded, p.opt.Codec, state)
	}
	err := encoded.decode(p.states, state)
	if _, ownMethods := p.states.codec.(binaryCodec); err != nil || p.states.codec == nil || ownMethods || encoded.inventory != nil {
		return err
	}
	// Encode the state again and compare the sizes, to detect fields that Options.Codec has ignored; a snapshot in
	// format 1 has no list of fields to check. Allow some slack, since the size may vary with the order of a map.
	again, err := p.states.encode(state)
	if was := len(encoded.data); err == nil && len(again) < was-was/10-64 {
		return fmt.Errorf("the codec has ignored a part of the state: %d bytes were saved, and %d are left", was, len(again))
	}
	return nil
}

func (t *sessionTable[R]) load(r *exact.Input) {
	t.forgotten = r.Uvarint()
	for range r.UpTo(maxSessions) {
		id, s := r.Uvarint(), &session[R]{lastSeq: r.Uvarint()}
		s.slots = make([]slotRecord[R], r.UpTo(maxSlots))
		for i := range s.slots {
			s.slots[i].number, s.slots[i].outcome.stored = r.Uvarint(), bytes.Clone(r.Bytes())
		}
		t.byID[id] = s
	}
}
