package kv

import (
	"reflect"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/watch"
)

// These methods let tests reach the parts of a Store that their own types embed.

func (s *Store) engine() *engine.Engine { return engineOf(s) }
func (s *Store) applier() *applier      { return applierOf(s) }
func (s *Store) hub() *watch.Hub        { return hubOf(s) }

// Each package that uses a Store would compile Pebble's generic types again. The test can't see unexported methods.
func TestStoreDoesNotReferToPebble(t *testing.T) {
	seen := map[reflect.Type]bool{}
	var visit func(typ reflect.Type, path string)
	visit = func(typ reflect.Type, path string) {
		if seen[typ] {
			return
		}
		seen[typ] = true
		if pkg := typ.PkgPath(); strings.Contains(pkg, "cockroachdb/pebble") && !strings.HasSuffix(pkg, "/vfs") {
			t.Errorf("%s has the type %s", path, typ)
			return
		}
		for m := range typ.Methods() {
			visit(m.Type, path+"."+m.Name)
		}
		switch typ.Kind() {
		case reflect.Struct:
			for f := range typ.Fields() {
				visit(f.Type, path+"."+f.Name)
			}
		case reflect.Func:
			for in := range typ.Ins() {
				visit(in, path)
			}
			for out := range typ.Outs() {
				visit(out, path)
			}
		case reflect.Map:
			visit(typ.Key(), path)
			visit(typ.Elem(), path)
		case reflect.Array, reflect.Chan, reflect.Pointer, reflect.Slice:
			visit(typ.Elem(), path)
		}
	}
	visit(reflect.TypeFor[*Store](), "Store")
}
