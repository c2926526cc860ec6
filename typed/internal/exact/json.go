package exact

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"sync"
)

// UnmarshalJSON is like json.Unmarshal, but fails instead of silently dropping data when target's type has changed.
func UnmarshalJSON(data []byte, target any, s Strictness) error {
	t, v := root(target)
	return s.unmarshalJSON(data, t, v)
}

func (s Strictness) unmarshalJSON(data []byte, t *typeInfo, v reflect.Value) (err error) {
	defer Recover(&err)
	if err := json.Unmarshal(data, v.Addr().Interface()); err != nil {
		return err
	}
	if s == IgnoreUnknown || s == TrustMethods && t.methods != nil {
		return nil
	}
	if again, err := jsonMethod.encode(v); err == nil && bytes.Equal(again, data) {
		return nil
	}
	return jsonCheck{json.NewDecoder(bytes.NewReader(data)), s}.value(t)
}

// jsonCheck looks for lost data in a document that package json has decoded without an error.
// Decoder.DisallowUnknownFields is not enough: it refuses empty fields, has no effect within UnmarshalJSON methods,
// and accepts arrays that are too long, keys that merge and numbers that are rounded.
type jsonCheck struct {
	*json.Decoder
	strictness Strictness
}

func (c jsonCheck) value(t *typeInfo) error {
	t = t.target()
	if t.methods != nil || t.elem == nil && t.kind != reflect.Struct {
		var raw json.RawMessage
		if err := c.Decode(&raw); err != nil {
			return err
		}
		return c.leaf(t, raw)
	}
	token, err := c.Token()
	if _, isContainer := token.(json.Delim); !isContainer {
		return err
	}
	keys := map[any]bool{}
	for i := 0; c.More() && err == nil; i++ {
		if token == json.Delim('{') {
			err = c.member(t, keys)
		} else if t.kind == reflect.Array && i >= t.typ.Len() {
			err = c.unknown(doesNotFit(t.typ))
		} else if err = c.value(t.elem); err != nil {
			err = inElement(i, err)
		}
	}
	if err == nil {
		_, err = c.Token()
	}
	return err
}

// member checks a field of a struct or an entry of a map. keys holds the decoded keys of the earlier entries.
func (c jsonCheck) member(t *typeInfo, keys map[any]bool) error {
	token, err := c.Token()
	if err != nil {
		return err
	}
	name, _ := token.(string)
	if t.kind == reflect.Struct {
		if f := t.jsonField(name, nil); f != nil {
			return inField(name, c.value(f.typeInfo))
		}
		return inField(name, c.unknown(ErrUnknownField))
	}
	if c.strictness != TrustMethods && slices.Contains(t.key.methods, textMethod) {
		key := t.key.zero()
		if err := textMethod.decode(key, []byte(name)); err != nil || keys[key.Interface()] {
			return cmp.Or(err, errKeysMerged)
		}
		keys[key.Interface()] = true
	}
	return inMap(c.value(t.elem))
}

// jsonField returns the field that package json would decode name into, or nil. Unlike fieldNamed, it also finds fields
// that only package json promotes, such as those of an embedded pointer.
func (t *typeInfo) jsonField(name string, outer []*typeInfo) *field {
	found := t.fieldNamed(name)
	for _, f := range t.encoded {
		embedded := cmp.Or(f.elem, f.typeInfo)
		declared := t.typ.FieldByIndex(f.index)
		if !declared.Anonymous || declared.Name != f.name || slices.Contains(outer, embedded) {
			continue
		}
		if found == nil || found == f {
			found = cmp.Or(embedded.jsonField(name, append(outer, t)), found)
		}
	}
	return found
}

// unknown consumes the JSON value of an unknown field. It returns the given error if the value is not empty.
func (c jsonCheck) unknown(lost error) error {
	var raw json.RawMessage
	if err := c.Decode(&raw); err != nil || !c.hasData(parseJSON(raw)) {
		return err
	}
	return lost
}

// leaf checks that decoding has lost no data of a JSON scalar, or of a value with its own unmarshaling method.
func (c jsonCheck) leaf(t *typeInfo, raw []byte) error {
	isFloat := t.kind == reflect.Float32 || t.kind == reflect.Float64
	switch {
	case c.strictness == TrustMethods || t.dropped:
		return nil
	case t.methods == nil && isFloat && isRounded(string(raw), t.typ.Bits()):
		return doesNotFit(t.typ)
	case t.methods == nil || !isJSONContainer(raw):
		return nil
	}
	return c.decodedBy(jsonMethod, t, raw)
}

// isJSONContainer reports whether data is a JSON object or array.
func isJSONContainer(data []byte) bool {
	return len(data) > 0 && (data[0] == '{' || data[0] == '[') && json.Valid(data)
}

// decodedBy checks that the method m of t loses no field of the JSON document raw.
func (c jsonCheck) decodedBy(m *method, t *typeInfo, raw []byte) error {
	whole, err := m.decodeWithMaps(t, raw)
	if err != nil {
		return nil // there is nothing to compare with
	}
	again, err := m.encode(whole)
	if err != nil || sameBytes(again, raw) || m != jsonMethod && !isJSONContainer(again) {
		return nil
	}
	// A JSON field may vanish in a round trip without being lost, if the type's unmarshaler moved its data to another
	// field. So count the field as lost only if removing it from the input leaves the decoded value unchanged.
	before, after, missing := parseJSON(raw), parseJSON(again), map[string]missingField{}
	c.findMissing(missing, t, "", before, after)
	// If the elements of a list are in another order, names seem to be missing although they occur as often as before.
	lost := map[string]int{}
	countNames(lost, before, 1)
	countNames(lost, after, -1)
	maps.DeleteFunc(missing, func(name string, _ missingField) bool { return lost[name] <= 0 })
	if len(missing) > max(16, (64<<20)/len(raw)) { // each name costs a pass over the document
		return errors.New("UnmarshalJSON renames or drops too many fields or keys to check that it loses none")
	}
	for _, name := range slices.Sorted(maps.Keys(missing)) {
		without, err := m.decodeWithMaps(t, missing[name].without(before, name))
		if err != nil {
			continue
		}
		private, err := Rules{Level: Equivalent}.compare(t, whole, without)
		ignored := err == nil
		if private && c.strictness == Strict { // two containers may differ in memory although they have the same items
			rest, _ := m.encode(without)
			ignored = sameBytes(rest, again)
		}
		if ignored && (c.strictness != Strict || !dropsName(t, whole, name)) {
			return within(missing[name].path, ErrUnknownField)
		}
	}
	return nil
}

// countNames adds n to the count of each name in the objects of a parsed JSON document.
func countNames(counts map[string]int, document any, n int) {
	switch v := document.(type) {
	case map[string]any:
		for name, value := range v {
			counts[name] += n
			countNames(counts, value, n)
		}
	case []any:
		for _, value := range v {
			countNames(counts, value, n)
		}
	}
}

// decodeWithMaps decodes data into a new value whose exported maps begin empty.
func (m *method) decodeWithMaps(t *typeInfo, data []byte) (reflect.Value, error) {
	v := t.zero()
	makeMaps(v)
	return v, m.decode(v, data)
}

// parseJSON parses a valid JSON document.
func parseJSON(data []byte) (document any) {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	_ = d.Decode(&document)
	return document
}

// isRounded reports whether a decimal number loses precision in a float of the given bit size.
func isRounded(number string, bits int) bool {
	exact, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return false
	}
	written := strconv.FormatFloat(exact, 'f', -1, bits)
	if _, err := strconv.ParseInt(number, 10, 64); err == nil {
		return written != number
	}
	return written != strconv.FormatFloat(exact, 'f', -1, 64)
}

// missingField is a field of one JSON document that another document lacks.
type missingField struct {
	path    string           // of one occurrence
	objects []map[string]any // all that have the field
}

// without returns the encoding of the JSON document without this field.
func (f missingField) without(document any, name string) []byte {
	for _, object := range f.objects {
		defer func(value any) { object[name] = value }(object[name])
		delete(object, name)
	}
	data, _ := json.Marshal(document) // it was parsed from JSON
	return data
}

// findMissing compares two parsed JSON documents, and records the non-empty fields that appear in the first but not the
// second. t is the documents' Go type, or nil if unknown.
func (c jsonCheck) findMissing(missing map[string]missingField, t *typeInfo, path string, before, after any) {
	t = t.target()
	switch before := before.(type) {
	case map[string]any:
		kept, _ := after.(map[string]any)
		for name, value := range before {
			inner, step := t.elem, "[]"
			if t.kind != reflect.Map {
				inner, step = cmp.Or(t.jsonField(name, nil), &field{}).typeInfo, "."+name
			}
			switch _, isKept := kept[name]; {
			case inner != nil && inner.dropped:
			case isKept:
				c.findMissing(missing, inner, path+step, value, kept[name])
			case c.hasData(value):
				missing[name] = missingField{path + step, append(missing[name].objects, before)}
			}
		}
	case []any:
		kept, _ := after.([]any)
		for i := 0; i < len(before) && len(kept) > 0; i++ {
			c.findMissing(missing, t.elem, path+"[]", before[i], kept[i%len(kept)])
		}
	}
}

var fieldName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\pL_][\pL\d_-]*$`)
})

// hasData reports whether a value returned by parseJSON is non-empty.
func (c jsonCheck) hasData(document any) bool {
	switch v := document.(type) {
	case map[string]any:
		for name, value := range v {
			if c.strictness == Strict || c.strictness == IgnoreEmpty && !fieldName().MatchString(name) || c.hasData(value) {
				return true
			}
		}
		return false
	case []any:
		return c.strictness == Strict && len(v) > 0 || slices.ContainsFunc(v, c.hasData)
	}
	const zeroTime = "0001-01-01T00:00:00Z"
	return !slices.Contains([]any{nil, false, json.Number("0"), "", zeroTime}, document)
}
