package server

import (
	"errors"
	"reflect"
	"testing"

	"github.com/musterhq/muster"
)

func TestInvalidLimitsAreRefused(t *testing.T) {
	for _, bad := range []Config{
		{AutoCompaction: AutoCompaction{Period: 1, Revisions: 1}}, {Limits: Limits{TxnOps: -1}}, {Limits: Limits{RequestBytes: 32<<20 + 1}},
		{Limits: Limits{RequestBytes: -1}},
	} {
		if err := bad.withDefaults().validate(); !errors.Is(err, muster.ErrConfig) {
			t.Errorf("%+v: %v, want %v", bad, err, muster.ErrConfig)
		}
	}
	if n := (Config{Limits: Limits{RequestBytes: 10 << 20}}).commandBytes(); n < 10<<20 {
		t.Errorf("commands of %d bytes for requests of 10 MiB", n)
	}
}

// Programs compare configurations with go-cmp and read them with reflection. Both panic on an unexported field.
func TestConfigsHaveOnlyExportedFields(t *testing.T) {
	var check func(path string, typ reflect.Type)
	check = func(path string, typ reflect.Type) {
		for _, f := range reflect.VisibleFields(typ) {
			if !f.IsExported() {
				t.Errorf("%s.%s is not exported; pass an internal dependency with package deps", path, f.Name)
			} else if f.Type.Kind() == reflect.Struct {
				check(path+"."+f.Name, f.Type)
			}
		}
	}
	check("Config", reflect.TypeFor[Config]()) // includes muster.Config, as Config.Node
}
