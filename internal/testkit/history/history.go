// Package history checks whether the operations that clients ran on a key-value
// store were linearizable, which means that each seems to have happened at one
// moment between its call and its return (Herlihy and Wing, 1990).
//
// The caller records the operations, with the times of call and return in any
// unit that increases.
package history

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is the kind of an operation.
type Kind uint8

const (
	Get Kind = iota + 1
	Put      // sets the value
	CAS      // sets the value if it was Old
)

// String returns the name of the kind.
func (k Kind) String() string {
	switch k {
	case Get:
		return "get"
	case Put:
		return "put"
	case CAS:
		return "cas"
	}
	return "unknown"
}

// Fate says whether an operation was applied, was not applied, or has an unknown outcome.
type Fate uint8

const (
	Unknown Fate = iota // it may have been applied, or may still be
	Happened
	DidNot // it was not applied and will not be
)

// Op is one operation on a key. A key that was never set has the value "".
type Op struct {
	ID     int // unique in the history
	Client int
	Kind   Kind
	Key    string
	Value  string // for Put and CAS: the new value
	Old    string // for CAS: the expected value
	Call   int64
	Return int64 // time of the response if Happened; math.MaxInt64 if the client received none
	Fate   Fate
	Got    string // for Get: the value read
	Won    bool   // for CAS: the value was Old, so the new value was set
}

// String describes the operation in one line.
func (o Op) String() string {
	s := fmt.Sprintf("#%d client %d %s %s", o.ID, o.Client, o.Kind, o.Key)
	switch o.Kind {
	case Get:
		s += fmt.Sprintf(" = %q", o.Got)
	case Put:
		s += fmt.Sprintf(" %q", o.Value)
	case CAS:
		s += fmt.Sprintf(" %q to %q, won %v", o.Old, o.Value, o.Won)
	}
	return s + formatTimes(o.Call, o.Return)
}

func (o Op) fate() Fate { return o.Fate }

func (o Op) operation() porcupine.Operation {
	return porcupine.Operation{ClientId: o.Client, Input: o, Call: o.Call, Return: o.Return}
}

// register is the linearizability model of one key. Each operation's input is an [Op],
// which includes the result, so porcupine's output value is unused.
var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		have, o := state.(string), input.(Op)
		switch o.Kind {
		case Get:
			return o.Got == have, have
		case Put:
			return true, o.Value
		}
		won := have == o.Old
		if won {
			have = o.Value
		}
		return won == o.Won, have
	},
}

// Check returns an error unless the operations are linearizable. It ignores operations that were not applied. An
// unknown outcome is an error: the caller must first resolve it from the Raft log. Check also fails on a timeout;
// patience is the time limit per key.
func Check(ops []Op, patience time.Duration) error {
	ops, err := happened(ops)
	if err != nil {
		return err
	}
	byKey := map[string][]Op{}
	for _, o := range ops {
		byKey[o.Key] = append(byKey[o.Key], o)
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		if err := check(register, byKey[key], patience); err != nil {
			return fmt.Errorf("key %s: %w", key, err)
		}
	}
	return nil
}

// recorded is an [Op] or a [Request].
type recorded interface {
	fmt.Stringer
	fate() Fate
	operation() porcupine.Operation
}

// happened returns the operations that were applied, ordered by call time. It returns an
// error if any operation's outcome is unknown.
func happened[T recorded](all []T) (ops []T, err error) {
	for _, o := range all {
		switch o.fate() {
		case Happened:
			ops = append(ops, o)
		case Unknown:
			return nil, fmt.Errorf("unknown outcome of %s", o)
		}
	}
	slices.SortStableFunc(ops, func(a, b T) int { return cmp.Compare(a.operation().Call, b.operation().Call) })
	return ops, nil
}

// maxShown limits how many operations an error message lists. Earlier operations are
// omitted.
const maxShown = 30

// check returns an error unless the operations are linearizable under the model. The
// error lists the operations up to the first one that violates linearizability.
func check[T recorded](model porcupine.Model, ops []T, patience time.Duration) error {
	search := func(n int) porcupine.CheckResult {
		history := make([]porcupine.Operation, n)
		for i, o := range ops[:n] {
			history[i] = o.operation()
		}
		return porcupine.CheckOperationsTimeout(model, history, patience)
	}
	switch search(len(ops)) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return fmt.Errorf("the check of %d operations took longer than %s", len(ops), patience)
	}
	n := 1 + sort.Search(len(ops)-1, func(i int) bool { return search(i+1) == porcupine.Illegal })
	first := max(n-maxShown, 0)
	var b strings.Builder
	for _, o := range ops[first:n] {
		fmt.Fprintf(&b, "  %s\n", o)
	}
	return fmt.Errorf("not linearizable, after %d other operations:\n%s", first, b.String())
}

// formatTimes formats the times of the call and the response.
func formatTimes(call, back int64) string {
	if back == math.MaxInt64 {
		return fmt.Sprintf(" [%d, never]", call)
	}
	return fmt.Sprintf(" [%d, %d]", call, back)
}
