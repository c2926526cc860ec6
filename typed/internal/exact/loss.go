package exact

import (
	"go/token"
	"reflect"
	"slices"
)

// CheckLoss returns an [ErrUnknownField] if the value that unmarshal has decoded from data lacks a field of data that
// is not empty. It checks only values with private memory, since an [Inventory] covers the others.
func CheckLoss(data []byte, decoded any, marshal func(any) ([]byte, error), unmarshal func([]byte, any) error) error {
	t, v := root(decoded)
	if t.visible {
		return nil
	}
	m := &method{marshal: marshal, unmarshal: func(v any, data []byte) error { return unmarshal(data, v) }}
	return m.checkLoss(t, v, data)
}

// checkLoss returns an ErrUnknownField if m has ignored a field of data when it decoded v. JSON and gob name their
// fields, so it checks those. For other encodings, see ItemFields.
func (m *method) checkLoss(t *typeInfo, v reflect.Value, data []byte) error {
	if isJSONContainer(data) {
		return jsonCheck{strictness: Strict}.decodedBy(m, t, data)
	}
	names, size := readGob(data)
	if names == nil {
		return nil
	}
	again, _ := m.encode(v)
	// Gob omits empty fields, so the values are shorter only if a missing field had data.
	if kept, keptSize := readGob(again); kept != nil && keptSize < size {
		for _, name := range names {
			if !slices.Contains(kept, name) && !dropsName(t, v, name) {
				return inField(name, ErrUnknownField)
			}
		}
	}
	return nil
}

// readGob returns the names of the struct fields that a gob stream declares, and the size of its values in bytes. It
// returns no names for other data. See "Encoding Details" in the documentation of package gob.
func readGob(data []byte) (names []string, size int) {
	const structT = 3 // the field of wireType that describes a struct
	stream := gobInput{NewInput(data, nil)}
	for len(stream.data) > 0 {
		message := gobInput{NewInput(stream.bytes(), nil)}
		if isDefinition := message.number()&1 == 1; !isDefinition {
			size += len(message.data)
		} else if message.number() == structT && message.number() == 1 {
			message.nameAndID()
			for n := message.number() * message.number(); n > 0 && message.err == nil; n-- { // field 1, and a count
				if name := message.nameAndID(); token.IsExported(name) && token.IsIdentifier(name) {
					names = append(names, name)
				}
			}
		}
	}
	if stream.err != nil {
		return nil, 0
	}
	return names, size
}

type gobInput struct{ Input }

func (in *gobInput) number() (n uint64) {
	first := in.tag()
	if first < 0x80 {
		return uint64(first)
	}
	for _, b := range in.Take(int(-first)) {
		n = n<<8 | uint64(b)
	}
	return n
}

func (in *gobInput) bytes() []byte { return in.Take(int(min(in.number(), uint64(len(in.data)+1)))) }

// nameAndID reads gob's CommonType or fieldType, and returns the name, which is optional.
func (in *gobInput) nameAndID() (name string) {
	if in.number() == 1 {
		name = string(in.bytes())
		in.number() // the next field
	}
	in.number() // the ID
	in.number() // the end of the struct
	return name
}
