package exact

import (
	"cmp"
	"errors"
	"reflect"

	"google.golang.org/protobuf/proto"
)

// Sharing says what a clone may have in common with its original. Each value includes the one before.
type Sharing int

const (
	// SharesNothing means that no change of the original can change the clone.
	SharesNothing Sharing = iota
	// SharesMemory means that a pointer or a slice may refer to the same memory in both.
	SharesMemory
	// SharesMaps means that both may refer to the same map. Reading a map while it is written ends the process.
	SharesMaps
)

// FindSharing reports what clone may share with the value from which it was made. If it can't tell, it assumes that
// memory is shared.
func FindSharing(original, clone any) Sharing {
	t, a := root(original)
	if original == clone {
		return SharesMaps
	}
	return new(walk).sharing(t, a, reflect.ValueOf(clone).Elem())
}

var errStopWalk = errors.New("the walk has ended early")

func (w *walk) sharing(t *typeInfo, a, b reflect.Value) (found Sharing) {
	switch {
	case t.kind == reflect.Map && !a.IsNil() && a.Pointer() == b.Pointer(): // even an empty one
		return SharesMaps
	case !t.holdsMemory || isEmpty(a) || isEmpty(b):
		return SharesNothing
	case t.isReference() && a.Pointer() == b.Pointer(), t.proves, t.isUnreadable(), t.isConcurrent(),
		t.kind == reflect.Interface && a.Elem().Type() != b.Elem().Type(), t.kind == reflect.Slice && a.Len() != b.Len():
		return t.mostSharing()
	case t.elem != nil && !t.elem.holdsMemory && (t.key == nil || !t.key.holdsMemory), !w.isNew(t, a):
		return SharesNothing
	}
	err := w.each(t, a, true, func(p part) error {
		var other reflect.Value
		switch t.kind {
		case reflect.Struct:
			found = max(found, w.sharing(p.t, p.v, p.field.of(b)))
			return nil
		case reflect.Slice, reflect.Array:
			other = b.Index(p.index)
		case reflect.Map:
			if other = b.MapIndex(p.key); !other.IsValid() {
				return errStopWalk
			}
			other = addressable(other)
		default:
			other = addressable(b.Elem())
		}
		if found = w.sharing(p.t, p.v, other); found != SharesNothing && t.kind != reflect.Pointer {
			return errStopWalk // the type says what the other elements may share
		}
		return nil
	})
	switch {
	case errors.Is(err, errStopWalk) && t.elem != nil:
		return max(found, t.elem.mostSharing())
	case err != nil:
		return t.mostSharing()
	}
	return found
}

// mostSharing returns the most that two values of type t can share.
func (t *typeInfo) mostSharing() Sharing {
	if t.contains(always, func(p *typeInfo) bool { return p.kind == reflect.Map || p.kind == reflect.Interface }) {
		return SharesMaps
	}
	return SharesMemory
}

// ErrChanged means that a value has changed since its [Fingerprint] was taken.
var ErrChanged = errors.New("the value has changed while it was saved")

// Fingerprint returns a hash of all data of a value, which is equal for a copy that passes [Rules.Compare]. Unlike
// [Hash], it covers private memory, and is never stored. It returns 0 if it can't cover all data: in a cycle, or in a
// container that has only an Equal method.
func Fingerprint(value any) uint64 {
	t, _ := root(value)
	var own uint64
	var ownErr error
	if t.hash != nil && !t.proves && !t.visible { // see Rules.Compare
		own, ownErr = CallHash(value)
	}
	sum, err := (&hasher{fingerprint: true}).root(value, scope{budget: Unlimited, covered: own != 0})
	if err != nil || ownErr != nil {
		return 0
	}
	return Mix(own, sum) | 1
}

// hashMessage returns a hash of a protobuf message. Its fields may be unexported, so it hashes the encoding.
func (h *hasher) hashMessage(m proto.Message) uint64 {
	data, err := proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(m)
	h.err = cmp.Or(h.err, err)
	return HashBytes(data)
}
