package exact

import (
	"errors"
	"reflect"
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

var errFound = errors.New("found")

func (w *walk) sharing(t *typeInfo, a, b reflect.Value) (found Sharing) {
	switch {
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
				return errFound
			}
			other = addressable(other)
		default:
			other = addressable(b.Elem())
		}
		if found = w.sharing(p.t, p.v, other); found != SharesNothing && t.kind != reflect.Pointer {
			return errFound // the type says what the other elements may share
		}
		return nil
	})
	switch {
	case errors.Is(err, errFound) && t.elem != nil:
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
// [Hash], it covers private memory, and is never stored. It returns 0 if it can't cover all data, as with a cycle.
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

// hashEncoding returns a hash of the bytes to which v encodes itself, in any order.
func (h *hasher) hashEncoding(t *typeInfo, v reflect.Value) (sum uint64) {
	if t.methods == nil {
		h.err = errors.ErrUnsupported
		return 0
	}
	data, err := t.methods[0].encode(v)
	if err != nil {
		h.err = err
	}
	for _, b := range data {
		sum += Mix(0, uint64(b))
	}
	return sum
}
