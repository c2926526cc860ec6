package mustertest

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"hash/maphash"
	"maps"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/musterhq/muster/statemachine"
)

// samples is how often an operation must give the same result before it is assumed not to depend on map iteration
// order. A map with two keys is iterated in the less common order only one time in eight. The chance of never seeing
// that order in 128 tries is 4e-8.
const samples = 128

// saved summarises the content of a checkpoint.
//
// Equal states can produce different checkpoints, because a machine may write a map in any order or add a timestamp. So
// differing summaries prove that the states differ only if each is stable across repeated checkpoints.
type saved struct {
	exact    [sha256.Size]byte
	counts   [256]int // how often each byte occurs, which is independent of the order of records
	text     bool     // all files are text
	inMemory bool     // statemachine.InMemory wrote the checkpoint
}

// readSaved summarises the checkpoint in dir. It leaves out the index and the checksum that
// statemachine.InMemory adds.
func readSaved(dir string) (saved, error) {
	files, err := contents(dir)
	s, sum := saved{text: true}, sha256.New()
	for _, name := range slices.Sorted(maps.Keys(files)) {
		b := files[name]
		if len(files) == 1 && bytes.HasPrefix(b, []byte("mustmem1")) && len(b) >= 16+4 {
			b, s.inMemory = b[16:len(b)-4], true
		}
		s.text = s.text && utf8.Valid(b) && bytes.IndexByte(b, 0) < 0
		fmt.Fprintln(sum, len(b))
		sum.Write(b)
		for _, x := range b {
			s.counts[x]++
		}
	}
	sum.Sum(s.exact[:0])
	return s, err
}

// memoryType returns the type of the Memory that m wraps, if m is from statemachine.InMemory.
// It returns nil for all other machines.
func memoryType(m statemachine.Machine) reflect.Type {
	memory := reflect.TypeFor[statemachine.Memory]()
	for v := reflect.Indirect(reflect.ValueOf(m)); v.Kind() == reflect.Struct && v.NumField() > 0; v = reflect.Indirect(v.Field(0)) {
		switch v.Type().PkgPath() {
		case memory.PkgPath(), "": // InMemory also returns unnamed structs
		default:
			return nil
		}
		if f := v.Field(0); f.Type() == memory && !f.IsNil() {
			return f.Elem().Type()
		}
	}
	return nil
}

// isSeed reports whether t could be the type of a hash seed, like the one in sync.Map. Seeds matter because they give
// each instance of a hash table its own stable iteration order.
func isSeed(t reflect.Type) bool {
	return t.Kind() == reflect.Uintptr || t == reflect.TypeFor[maphash.Seed]()
}

// isChan reports whether t is a channel.
func isChan(t reflect.Type) bool { return t.Kind() == reflect.Chan }

// containsType reports whether match returns true for t or for any type nested in t.
func containsType(t reflect.Type, match func(reflect.Type) bool) bool {
	seen := map[reflect.Type]bool{}
	for todo := []reflect.Type{t}; len(todo) > 0; todo = todo[1:] {
		t := todo[0]
		if seen[t] {
			continue
		}
		seen[t] = true
		if match(t) {
			return true
		}
		switch t.Kind() {
		case reflect.Struct:
			for f := range t.Fields() {
				todo = append(todo, f.Type)
			}
		case reflect.Array, reflect.Map, reflect.Pointer, reflect.Slice:
			todo = append(todo, t.Elem())
		default:
		}
	}
	return false
}
