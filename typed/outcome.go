package typed

import (
	"fmt"

	"github.com/musterhq/muster/typed/internal/exact"
)

// outcome is what the apply function has returned. Its result shares no memory with the state.
type outcome[R any] struct {
	isValue bool // the result is value, whose type is flat
	value   R
	stored  []byte // never changed

	// Snapshots don't keep these fields.
	seq uint64 // of the command; 0 if it is not known
	err error  // if not nil, it is returned in place of what is stored
}

// A command's result or error is stored so that retries can be answered. These constants are the first byte of the
// stored form. An empty stored form means that the result is lost.
const (
	storedResult    = 1 // followed by the result from its coder
	storedRejection = 2 // followed by the texts and values of the rejection, each with its length
	storedExact     = 3 // followed by the result from package exact
)

// stored encodes a command's result or error, to be kept for retries. It returns nil if the result can't be encoded.
func (p *program[S, C, R]) stored(o outcome[R]) (data []byte) {
	if !o.isValue {
		return o.stored
	}
	var err error
	if p.results.exact {
		data, err = exact.Append([]byte{storedExact}, new(o.value))
	} else {
		data, err = p.results.encode(new(o.value))
		data = append([]byte{storedResult}, data...)
	}
	if err != nil {
		p.opt.Logger.Error("the result of a command can't be encoded", "error", err)
		return nil
	}
	return data
}

// result converts o to the result and the error that Submit returns.
func (p *program[S, C, R]) result(o outcome[R]) (zero R, err error) {
	switch {
	case o.err != nil:
		return zero, o.err
	case o.isValue:
		return o.value, nil
	case len(o.stored) == 0:
		return zero, ErrResultLost
	case o.stored[0] == storedRejection:
		return zero, loadRejection(o.stored[1:])
	}
	result := new(R)
	if o.stored[0] == storedExact {
		err = exact.Unmarshal(o.stored[1:], result, exact.TrustMethods)
	} else {
		err = p.results.decode(o.stored[1:], result, exact.TrustMethods)
	}
	if err != nil {
		return zero, fmt.Errorf("%w: %w", ErrResultLost, err)
	}
	return *result, nil
}
