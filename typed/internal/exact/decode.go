package exact

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"sync"
	"time"
)

// Strictness says which encoded fields a decoder may ignore if the destination type lacks them.
type Strictness int

const (
	// IgnoreUnknown ignores all unknown fields.
	IgnoreUnknown Strictness = iota
	// TrustMethods ignores unknown fields that are empty, and any field that a type's UnmarshalJSON method ignores.
	TrustMethods
	// IgnoreEmpty ignores unknown fields only if they are empty. A JSON object whose values are all empty could be an
	// empty struct, or a non-empty map such as a set. It counts as an empty struct if its keys look like field names.
	IgnoreEmpty
	// Strict is like IgnoreEmpty, but a JSON object or array counts as empty only if it has no elements at all.
	Strict
)

// Decode reads r to its end, and decodes the data into target.
func Decode(r io.Reader, target any, s Strictness) error {
	d := decoder{Input: Input{r: r}, strictness: s}
	return d.whole(target)
}

// Unmarshal decodes what [Append] or [MarshalCommand] has written. The decoded value doesn't refer to data afterwards.
func Unmarshal(data []byte, target any, s Strictness) error {
	d := decoders.Get().(*decoder)
	d.data, d.strictness = data, s
	err := d.whole(target)
	*d = decoder{}
	decoders.Put(d)
	return err
}

var decoders = sync.Pool{New: func() any { return new(decoder) }}

type decoder struct {
	Input
	strictness Strictness
	depth      int
	spare      int64           // unused bytes minus used bytes of the slices so far
	patching   bool            // see patch.go
	root       any             // the shared value with the number 0
	shared     []reflect.Value // by number minus 1; invalid if the value was skipped
	unbound    bool            // the value that is being decoded is shared, and bind has not recorded it yet
}

func (d *decoder) whole(target any) error {
	d.root = target
	err := d.next(root(target))
	if err == nil && d.has(1) {
		return errMalformed
	}
	return cmp.Or(d.err, err)
}

// next decodes the next value into v, which is addressable.
func (d *decoder) next(t *typeInfo, v reflect.Value) error { return d.nested(d.tag(), t, v) }

func (d *decoder) nested(tag byte, t *typeInfo, v reflect.Value) error {
	// The limit is three times the encoder's, because the encoder writes up to three nested tags for each level of a
	// value.
	if d.err != nil || d.depth == 3*maxDepth {
		return cmp.Or(d.err, errTooDeep)
	}
	d.depth++
	err := d.value(tag, t, v)
	d.depth--
	return err
}

func (d *decoder) value(tag byte, t *typeInfo, v reflect.Value) error {
	switch {
	case t.dropped && infoOf(t.typ).complete && infoOf(t.typ).references:
		return d.value(tag, infoOf(t.typ), t.zero()) // the field is derived now, and others may refer to its records
	case t.dropped:
		_, err := d.skip(tag)
		return err
	case tag == tagShared:
		return d.sharedValue(t, v)
	case tag == tagReference:
		return d.reference(t, v)
	case tag == tagPart:
		return d.part(t, v)
	case tag == tagNil:
		v.SetZero()
	case t.kind == reflect.Pointer:
		if !d.keeps(v, 0) {
			v.Set(reflect.New(t.elem.typ))
		}
		d.bind(v)
		if tag == tagPointer {
			tag = d.tag()
		}
		return d.nested(tag, t.elem, v.Elem())
	case tag == tagPointer: // the field is no longer a pointer
		d.unbound = false
		return d.next(t, v)
	case tag == tagEmpty:
		return d.next(t, v)
	case tag == tagZero:
		v.SetZero()
	case tag == tagPatched:
		return d.patched(t, v)
	case tag == tagPlain && (t.complete || t.methods == nil):
		return d.plain(d.tag(), t, v)
	case tag == tagTime && t.typ == timeType:
		var err error
		*v.Addr().Interface().(*time.Time), err = parseTime(d.Bytes())
		return err
	case t.hasJSONMethods() || tag >= tagTime && tag != tagSpare:
		return d.withMethods(tag, t, v)
	default:
		return d.plain(tag, t, v)
	}
	return nil
}

func (d *decoder) sharedValue(t *typeInfo, v reflect.Value) error {
	n := len(d.shared)
	d.shared, d.unbound = append(d.shared, reflect.Value{}), t.isReference()
	err := d.next(t, v)
	d.shared[n], d.unbound = reflect.ValueOf(v.Interface()), false
	return err
}

// bind registers v, a newly allocated pointer, slice or map, so that any later references to it decode to the same
// memory. Call bind before decoding v's contents, which may refer back to v.
func (d *decoder) bind(v reflect.Value) {
	if d.unbound {
		d.shared[len(d.shared)-1], d.unbound = reflect.ValueOf(v.Interface()), false
	}
}

var errSharedTypeChanged = errors.New("the value is shared with another field, which was dropped or has another type now")

func (d *decoder) reference(t *typeInfo, v reflect.Value) error {
	n := d.Uvarint()
	shared := reflect.ValueOf(d.root)
	if n > uint64(len(d.shared)) {
		return errMalformed
	} else if n > 0 {
		shared = d.shared[n-1]
	}
	if shared.Kind() != t.kind || !shared.CanConvert(t.typ) {
		return errSharedTypeChanged
	}
	v.Set(shared.Convert(t.typ))
	return nil
}

// part decodes a slice or a pointer that refers to some elements of a shared slice.
func (d *decoder) part(t *typeInfo, v reflect.Value) error {
	if t.kind != reflect.Slice && t.kind != reflect.Pointer {
		return errSharedTypeChanged
	}
	slice := t.elem.slice()
	whole := slice.zero()
	if err := d.next(slice, whole); err != nil {
		return err
	}
	offset, length, capacity, total := d.Uvarint(), d.Uvarint(), d.Uvarint(), uint64(whole.Len())
	switch {
	case offset >= total || length > total-offset || length > capacity:
		return errMalformed
	case t.kind == reflect.Slice:
		v.Set(whole.Slice3(int(offset), int(offset+length), int(offset+min(capacity, uint64(whole.Cap())-offset))))
	case length == 1:
		v.Set(whole.Index(int(offset)).Addr())
	default:
		return doesNotFit(t.typ)
	}
	return nil
}

// plain decodes a value by reflection, without calling the unmarshaling methods of its type.
func (d *decoder) plain(tag byte, t *typeInfo, v reflect.Value) error {
	var spare uint64
	if tag == tagSpare {
		spare, tag = d.Uvarint(), d.tag()
	}
	switch {
	case tag == tagStruct && t.kind == reflect.Struct:
		return d.fields(t, v)
	case tag == tagString && t.kind == reflect.String:
		v.SetString(string(d.Bytes()))
	case tag == tagUint || tag == tagNegative:
		return setInteger(v, d.Uvarint(), tag == tagNegative)
	case tag == tagFloat:
		return setFloat(v, math.Float64frombits(d.Fixed()))
	case tag == tagList && v.CanComplex():
		var parts [2]float64
		t, array := root(&parts)
		err := d.plain(tag, t, array)
		v.SetComplex(complex(parts[0], parts[1]))
		return err
	case (tag == tagFalse || tag == tagTrue) && t.kind == reflect.Bool:
		v.SetBool(tag == tagTrue)
	case tag == tagNil:
		v.SetZero()
	case tag == tagBytes && t.isBytes && t.kind == reflect.Slice:
		data := d.Bytes()
		copied := make([]byte, len(data), d.capacity(t, len(data), spare))
		copy(copied, data)
		v.SetBytes(copied)
	case (tag == tagList || tag == tagBytes) && (t.kind == reflect.Slice || t.kind == reflect.Array):
		return d.elements(tag, t, v, spare)
	case tag == tagMap && t.kind == reflect.Map:
		return d.entries(t, v)
	case tag == tagStruct && t.kind == reflect.Map, tag == tagMap && t.kind == reflect.Struct:
		return d.throughJSON(tag, t, v)
	default:
		return doesNotFit(t.typ)
	}
	return nil
}

func doesNotFit(t reflect.Type) error {
	return fmt.Errorf("the stored value has another type, or is too large for %v", t)
}

// setInteger sets v to n, or to ^n if negative is true.
func setInteger(v reflect.Value, n uint64, negative bool) error {
	signed := int64(n)
	if negative {
		signed = ^signed
	}
	switch {
	case v.CanUint() && !negative && !v.OverflowUint(n):
		v.SetUint(n)
	case v.CanInt() && n <= math.MaxInt64 && !v.OverflowInt(signed):
		v.SetInt(signed)
	case v.CanFloat() && n < 1<<53:
		return setFloat(v, float64(signed))
	default:
		return doesNotFit(v.Type())
	}
	return nil
}

func setFloat(v reflect.Value, f float64) error {
	switch {
	case v.Kind() == reflect.Float64, v.Kind() == reflect.Float32 && (float64(float32(f)) == f || math.IsNaN(f)):
		v.SetFloat(f)
		return nil
	case v.CanFloat() || f != math.Trunc(f) || math.Abs(f) >= 1<<63:
		return doesNotFit(v.Type())
	case f < 0:
		return setInteger(v, uint64(^int64(f)), true)
	}
	return setInteger(v, uint64(f), false)
}

// maxSpare limits the unused capacity of decoded slices, in bytes: in total it may not exceed their used size plus
// maxSpare. Without a limit, every subslice of a large buffer would be allocated with that buffer's remaining capacity.
const maxSpare = 64 << 20

// capacity returns the capacity to allocate for a decoded slice of length n: n+spare, or just n if that would exceed
// the decoder's budget for unused capacity.
func (d *decoder) capacity(t *typeInfo, n int, spare uint64) int {
	size := max(1, int64(t.elem.typ.Size()))
	if d.spare -= int64(n) * size; spare == 0 || spare > uint64((maxSpare-d.spare)/size) {
		return n
	}
	d.spare += int64(spare) * size
	return n + int(spare)
}

func (d *decoder) elements(tag byte, t *typeInfo, v reflect.Value, spare uint64) error {
	n := d.Length()
	if t.kind == reflect.Slice {
		if !d.keeps(v, n) {
			v.Set(reflect.MakeSlice(t.typ, n, d.capacity(t, n, spare)))
		}
		d.bind(v)
	} else if n > v.Len() {
		return doesNotFit(t.typ)
	}
	if tag == tagBytes && t.isBytes {
		copy(v.Bytes(), d.Take(n))
		return nil
	}
	for i := range n {
		var err error
		if tag == tagBytes {
			err = setInteger(v.Index(i), uint64(d.Take(1)[0]), false)
		} else {
			err = d.next(t.elem, v.Index(i))
		}
		if err != nil {
			return inElement(i, err)
		}
	}
	return nil
}

var errKeysMerged = errors.New("different keys of the map decode to the same key")

func (d *decoder) entries(t *typeInfo, v reflect.Value) error {
	n := d.Length()
	if !d.keeps(v, n) {
		v.Set(reflect.MakeMapWithSize(t.typ, n))
	}
	d.bind(v)
	key, value := t.key.zero(), t.elem.zero()
	for range n {
		key.SetZero()
		value.SetZero()
		if err := d.key(t.key, key); err != nil {
			return inMap(err)
		}
		if d.patching && v.MapIndex(key).IsValid() {
			value.Set(v.MapIndex(key))
		}
		if err := d.next(t.elem, value); err != nil {
			return inMap(err)
		}
		v.SetMapIndex(key, value)
	}
	if v.Len() != n {
		return errKeysMerged
	}
	return nil
}

// key decodes a key of a map. As in JSON, an integer key may become a string.
func (d *decoder) key(t *typeInfo, v reflect.Value) error {
	tag := d.tag()
	if t.kind != reflect.String || tag != tagUint && tag != tagNegative {
		return d.nested(tag, t, v)
	}
	c := jsonConverter{decoder: d}
	err := c.value(tag, nil)
	v.SetString(string(c.out))
	return err
}

func (d *decoder) fields(t *typeInfo, v reflect.Value) error {
	for rest := t.encoded; ; {
		name := d.Bytes()
		if len(name) == 0 {
			return nil
		}
		for len(rest) > 0 && rest[0].name != string(name) { // the order is usually that of the type
			rest = rest[1:]
		}
		var f *field
		if len(rest) > 0 {
			f, rest = rest[0], rest[1:]
		} else {
			f, rest = t.fieldNamed(string(name)), t.encoded
			// Treat the encoded field as unknown if no struct field matches its name. A case-insensitive match counts
			// only if the struct field is still empty, so that it never overwrites a value.
			if name := string(name); f == nil || f.name != name && !isEmpty(f.of(v)) {
				if hasData, err := d.skip(d.tag()); err != nil || hasData && d.strictness != IgnoreUnknown {
					return inField(name, cmp.Or(err, ErrUnknownField))
				}
				continue
			}
		}
		if err := d.field(f, v); err != nil {
			return inField(f.name, err)
		}
	}
}

func (d *decoder) field(f *field, parent reflect.Value) error {
	if !d.skipDerived() {
		return d.next(f.typeInfo, f.of(parent))
	} else if !f.dropped {
		return errors.New("the program that wrote the data derives this field instead of storing it")
	}
	return nil
}

// skipDerived skips the next value and returns true if it is the placeholder for a field tagged `typed:"derived"`.
func (d *decoder) skipDerived() bool {
	return d.has(len(derivedMark)) && string(d.data[:len(derivedMark)]) == derivedMark && d.Take(len(derivedMark)) != nil
}

// skip reads and discards an encoded value, and reports whether it holds any data.
func (d *decoder) skip(tag byte) (hasData bool, err error) {
	c := jsonConverter{decoder: d, w: io.Discard}
	err = c.value(tag, nil)
	return c.hasData, err
}
