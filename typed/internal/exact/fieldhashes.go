package exact

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/musterhq/muster/statemachine"
)

// FieldHashes holds a separate hash for each field of a type, at any depth. For example, the hash for Jobs[].Owner
// covers the owners of all jobs, and stays comparable when an upgrade changes other fields. The zero value is empty.
type FieldHashes struct {
	sum     uint64
	partial bool          // values were left out
	inner   []FieldHashes // for the declared fields of a struct, or one for all elements
}

// isLeaf reports whether [FieldHashes] keeps a single hash for a value of type t, instead of hashes of its parts.
func (t *typeInfo) isLeaf() bool {
	return t.hashing != byParts || t.cyclic || t.elem == nil && t.kind != reflect.Struct ||
		t.kind == reflect.Slice && t.elem.kind == reflect.Uint8
}

// enter returns the hashing settings for field i of the struct t, or for the elements of the container t.
func (s scope) enter(t *typeInfo, i int) scope {
	s.covered = s.covered || t.proves
	if s.fields != nil {
		if s.fields.inner == nil {
			s.fields.inner = make([]FieldHashes, max(1, len(t.declared)))
		}
		s.fields = &s.fields.inner[i]
	}
	return s
}

// Add adds the result of the command with sequence number seq to the hashes. The order of slice elements is ignored.
func (f *FieldHashes) Add(seq uint64, result any) {
	switch n := result.(type) { // the most common results need no walk
	case *int:
		f.add(Mix(0, seq), uint64(*n))
	case *uint64:
		f.add(Mix(0, seq), *n)
	default:
		_, err := (&hasher{anyOrder: true}).root(result, scope{budget: Unlimited, fields: f, position: Mix(0, seq)})
		f.partial = f.partial || err != nil
	}
}

func (f *FieldHashes) add(position, hash uint64) {
	if hash != 0 {
		f.sum += Mix(position, hash)
	}
}

// Clone returns a copy of f that is unaffected by later calls to f.Add.
func (f FieldHashes) Clone() FieldHashes { return f.Since(FieldHashes{}) }

// Since returns the hashes of the command results added to f since it was cloned. The argument is that clone.
func (f FieldHashes) Since(earlier FieldHashes) FieldHashes {
	f.sum, f.inner = f.sum-earlier.sum, slices.Clone(f.inner)
	for i := range f.inner {
		f.inner[i] = f.inner[i].Since(earlier.at(i))
	}
	return f
}

// Part converts f to a statemachine.HashPart, labeling each hash with the name of its field in typ.
//
// Set stored to true if snapshots use this package's encoding for the value. The result then requires fields added by
// an upgrade to start out empty, unless typ has an unmarshaling method that could fill them.
func (f FieldHashes) Part(name string, typ reflect.Type, stored bool) statemachine.HashPart {
	return f.part(name, infoOf(typ), stored)
}

func (f FieldHashes) part(name string, t *typeInfo, stored bool) statemachine.HashPart {
	t = t.target()
	p := statemachine.HashPart{Name: name, Method: t.class(), Sum: f.sum, NewPartsEmpty: stored && t.methods == nil}
	switch {
	case f.partial || t.isLeaf():
		p.Method, p.Versioned, p.Unknown = t.shape(), t.callsHash(), f.partial
	case t.kind == reflect.Struct:
		f.addFields(&p, t)
	case t.kind == reflect.Map:
		p.Method, p.Unknown = p.Method+" "+t.key.shape(), t.key.callsHash()
		fallthrough
	default:
		p.Parts = append(p.Parts, f.at(0).part("[]", t.elem, p.NewPartsEmpty))
	}
	return p
}

// at returns the hashes of a struct's i-th field or a container's elements, or the zero value if none were hashed.
func (f FieldHashes) at(i int) FieldHashes {
	if f.inner == nil {
		return FieldHashes{}
	}
	return f.inner[i]
}

// callsHash reports whether the hash of a value depends on a Hash method of the program.
func (t *typeInfo) callsHash() bool {
	return t.contains(always, func(p *typeInfo) bool { return p.hashing == byHash && !p.known })
}

// addFields appends the hash of each field of the struct t to p.Parts. As in a snapshot, names are case-insensitive.
func (f FieldHashes) addFields(p *statemachine.HashPart, t *typeInfo) {
	for i, x := range slices.Concat(t.declared, t.omitted) {
		name := x.jsonName()
		for slices.ContainsFunc(p.Parts, func(other statemachine.HashPart) bool { return strings.EqualFold(other.Name, name) }) {
			name += "'"
		}
		switch {
		case x.dropped || !(scope{}).hashes(t, x):
			p.Parts = append(p.Parts, statemachine.HashPart{Name: name, Method: "none", Unknown: !x.dropped})
		case x.inlined && x.methods == nil && !x.isLeaf() && !x.proves:
			f.at(i).addFields(p, x.typeInfo)
		default:
			if p.Parts = append(p.Parts, f.at(i).part(name, x.typeInfo, p.NewPartsEmpty)); x.inlined {
				p.Method += " " + name // another version may list the fields of x here
			}
		}
	}
}

// class returns a string that identifies how t is hashed, without regard to its fields and elements.
func (t *typeInfo) class() string {
	kind := t.kind.String()
	if t.known && t.hash != nil {
		kind = t.typ.String()
	} else if t.kind >= reflect.Int && t.kind <= reflect.Uintptr {
		kind = "int"
	}
	return fmt.Sprint(kind, t.hashing, t.proves, t.isWrapper, t.isBytes, t.hashing == byText && Implements[textCoder](t.typ))
}

// shape returns a fingerprint of how t and all its inner types are hashed. Renaming a type doesn't change it.
func (t *typeInfo) shape() string {
	var text []byte
	t.eachType("", func(p *typeInfo, f *field, _ string) bool {
		if text = fmt.Append(text, p.class(), len(p.declared)); f != nil {
			text = append(text, strings.ToLower(f.jsonName())...)
		}
		return true
	})
	return fmt.Sprintf("%x", HashBytes(text))
}
