package exact

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"sync"
	"time"
	"unicode/utf8"
	"unsafe"
)

// ErrInvalidUTF8 means that a command contains a string with invalid UTF-8, which JSON encoding would corrupt.
var ErrInvalidUTF8 = errors.New("a string is not valid UTF-8; use []byte for binary data")

// Encode writes the value to w. shared is the result of [FindShared] for the value. Types with unexported fields are
// encoded by their own marshaling methods, which may lose data, so the caller should decode and compare the result.
func Encode(w io.Writer, value any, shared Shared) error {
	e := encoder{w: w, shared: shared, numbers: map[span]uint64{rootSpan(value): 0}}
	if err := e.value(root(value)); err != nil {
		return err
	}
	e.flush()
	return e.err
}

// Append is like [Encode], but appends to b. It preserves aliasing between pointers, slices and maps only in types that
// can have cycles.
func Append(b []byte, value any) (_ []byte, err error) {
	e := encoder{buf: b}
	t, v := root(value)
	if t.linked {
		e.numbers = map[span]uint64{rootSpan(value): 0}
		if e.shared, err = FindShared(value); err != nil {
			e.outer = map[span]bool{} // a copy of the shared parts is better than no value
		}
	}
	err = e.value(t, v)
	return e.buf, err
}

// AppendSmall is like [Append], but doesn't preserve aliasing, and returns false once b exceeds limit bytes.
func AppendSmall(b []byte, value any, limit int) (_ []byte, ok bool) {
	e := encoder{buf: b, limit: limit}
	err := e.value(root(value))
	return e.buf, err == nil && len(e.buf) <= limit
}

// MarshalCommand is like [Append], but keeps the restrictions of the older JSON encoding of commands. It rejects
// invalid UTF-8, NaN, infinities, and values whose marshaling methods fail. Those methods may alter a value as long as
// no data is lost; see [NoLoss]. Time zones are reduced to their offset, which means the same on every machine.
func MarshalCommand(value any) ([]byte, error) {
	buffer := commandBuffers.Get().(*[4 << 10]byte)
	defer commandBuffers.Put(buffer)
	e := encoder{buf: buffer[:0], command: true}
	t, v := root(value)
	if t.linked {
		e.outer = map[span]bool{}
	}
	err := e.value(t, v)
	if len(e.buf) > len(buffer) { // e.buf is no longer the pooled buffer
		return e.buf, err
	}
	return bytes.Clone(e.buf), err
}

var commandBuffers = sync.Pool{New: func() any { return new([4 << 10]byte) }}

// bufferBytes is how much of a stream is written or read at a time.
const bufferBytes = 64 << 10

type encoder struct {
	buf     []byte
	w       io.Writer // nil: all data stays in buf
	err     error     // of w
	command bool
	depth   int
	limit   int           // of len(buf); 0: none
	outer   map[span]bool // the references that are being encoded; nil: cycles are not looked for
	shared  Shared
	numbers map[span]uint64 // of the shared values that have been written
}

func (e *encoder) write(b []byte) {
	if e.err == nil {
		_, e.err = e.w.Write(b)
	}
}

func (e *encoder) flush() {
	e.write(e.buf)
	e.buf = e.buf[:0]
}

func (e *encoder) number(tag byte, n uint64) { e.buf = binary.AppendUvarint(append(e.buf, tag), n) }

func (e *encoder) bytes(tag byte, b []byte) {
	e.number(tag, uint64(len(b)))
	if e.w != nil && len(b) > bufferBytes {
		e.flush()
		e.write(b)
	} else {
		e.buf = append(e.buf, b...)
	}
}

// value encodes v, which is addressable.
func (e *encoder) value(t *typeInfo, v reflect.Value) (err error) {
	if e.w != nil && len(e.buf) >= bufferBytes {
		e.flush()
	}
	if e.err != nil || e.depth >= maxDepth || e.limit > 0 && len(e.buf) > e.limit {
		return cmp.Or(e.err, errTooDeep)
	}
	if r, ok := e.shared.find(t, v); ok && r.hasParts {
		return e.part(r, t, v)
	} else if ok && e.refer(r.span) {
		return nil
	}
	if e.outer != nil && t.recursive {
		if s, ok := spanOf(t, v); ok && e.outer[s] {
			return errTooDeep
		} else if ok {
			e.outer[s] = true
			defer delete(e.outer, s)
		}
	}
	e.depth++
	switch {
	case t.methods == nil:
		if t.kind == reflect.Array && v.IsZero() {
			e.buf = append(e.buf, tagEmpty)
		}
		err = e.plain(t, v)
	case t.typ == timeType:
		var scratch [64]byte
		data := appendTime(scratch[:0], *v.Addr().Interface().(*time.Time), e.command)
		e.number(tagTime, uint64(len(data)))
		e.buf = append(e.buf, data...)
	case t.typ == rawType:
		err = e.rawMessage(v)
	default:
		err = e.withMethods(t, v)
	}
	e.depth--
	return err
}

// refer writes a back reference and returns true if the shared memory s has already been encoded. Otherwise it returns
// false, and the caller must encode the contents.
func (e *encoder) refer(s span) bool {
	n, written := e.numbers[s]
	if written {
		e.number(tagReference, n)
	} else {
		e.numbers[s] = uint64(len(e.numbers))
		e.buf = append(e.buf, tagShared)
	}
	return written
}

// part encodes a slice or pointer v that points into r, a memory region shared with other values.
func (e *encoder) part(r *region, t *typeInfo, v reflect.Value) error {
	size := t.elem.typ.Size()
	offset, total := int((v.Pointer()-r.start)/size), int((r.end-r.start)/size)
	e.buf = append(e.buf, tagPart)
	if !e.refer(r.span) {
		start := unsafe.Add(v.UnsafePointer(), -offset*int(size))
		whole := reflect.SliceAt(t.elem.typ, start, int((r.limit-r.start)/size)).Slice(0, total)
		e.depth++
		if err := e.plain(t.elem.slice(), whole); err != nil {
			return err
		}
		e.depth--
	}
	length, capacity := 1, 1
	if t.kind == reflect.Slice {
		length, capacity = v.Len(), v.Cap()
	}
	for _, n := range [...]int{offset, length, capacity} {
		e.buf = binary.AppendUvarint(e.buf, uint64(n))
	}
	return nil
}

// plain encodes v by reflection, without calling the marshaling methods of its type.
func (e *encoder) plain(t *typeInfo, v reflect.Value) error {
	if t.kind == reflect.Slice && e.w != nil && v.Cap() > v.Len() {
		// Store the capacity too: it decides whether a later append reallocates, detaching pointers to the elements.
		e.number(tagSpare, uint64(v.Cap()-v.Len()))
	}
	switch {
	case t.kind == reflect.Struct:
		return e.fields(t, v)
	case t.kind == reflect.String:
		if e.command && !utf8.ValidString(v.String()) {
			return ErrInvalidUTF8
		}
		e.number(tagString, uint64(v.Len()))
		e.buf = append(e.buf, v.String()...)
	case v.CanInt() && v.Int() < 0:
		e.number(tagNegative, uint64(^v.Int()))
	case v.CanInt():
		e.number(tagUint, uint64(v.Int()))
	case v.CanUint():
		e.number(tagUint, v.Uint())
	case v.CanFloat():
		if f := v.Float(); e.command && (math.IsNaN(f) || math.IsInf(f, 0)) {
			return fmt.Errorf("the number %v is not finite", f)
		}
		e.buf = binary.BigEndian.AppendUint64(append(e.buf, tagFloat), math.Float64bits(v.Float()))
	case t.kind == reflect.Bool && v.Bool():
		e.buf = append(e.buf, tagTrue)
	case t.kind == reflect.Bool:
		e.buf = append(e.buf, tagFalse)
	case t.isReference() && v.IsNil():
		e.buf = append(e.buf, tagNil)
	case t.isBytes:
		e.bytes(tagBytes, v.Bytes())
	case v.CanComplex():
		return e.plain(root(&[2]float64{real(v.Complex()), imag(v.Complex())}))
	case t.kind == reflect.Pointer:
		e.buf = append(e.buf, tagPointer)
		return e.value(t.elem, v.Elem())
	case t.kind == reflect.Map:
		e.number(tagMap, uint64(v.Len()))
		return new(walk).each(t, v, false, func(p part) error { return cmp.Or(e.value(t.key, p.key), e.value(p.t, p.v)) })
	case t.kind == reflect.Slice || t.kind == reflect.Array:
		e.number(tagList, uint64(v.Len()))
		return new(walk).each(t, v, false, func(p part) error { return e.value(p.t, p.v) })
	default:
		return fmt.Errorf("the type %v can't be encoded", t.typ)
	}
	return nil
}

func (e *encoder) fields(t *typeInfo, v reflect.Value) error {
	e.buf = append(e.buf, tagStruct)
	for _, f := range t.encoded {
		value := f.of(v)
		// Honor omitempty only in commands. In a state, an omitted nil map would decode as empty, and -0 as 0.
		if f.dropped && (!f.derived || e.w == nil) || e.command && f.omittable && value.IsZero() {
			continue
		}
		e.buf = append(binary.AppendUvarint(e.buf, uint64(len(f.name))), f.name...)
		if f.derived {
			e.buf = append(e.buf, derivedMark...)
		} else if err := e.value(f.typeInfo, value); err != nil {
			return inField(t.typ.FieldByIndex(f.index).Name, err)
		}
	}
	e.buf = append(e.buf, 0)
	return nil
}
