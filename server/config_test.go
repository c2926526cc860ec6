package server

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/musterhq/muster"
)

func TestParseAutoCompaction(t *testing.T) {
	for _, c := range []struct {
		mode, retention string
		want            AutoCompaction
		ok              bool
	}{
		{"periodic", "0", AutoCompaction{}, true},
		{"periodic", "2", AutoCompaction{Period: 2 * time.Hour}, true},
		{"periodic", "90s", AutoCompaction{Period: 90 * time.Second}, true},
		{"revision", "1000", AutoCompaction{Revisions: 1000}, true},
		{"revision", "0", AutoCompaction{}, true},
		{"revision", "5m", AutoCompaction{}, false},
		{"revision", "-1", AutoCompaction{}, false},
		{"periodic", "-5m", AutoCompaction{}, false},
		{"periodic", "soon", AutoCompaction{}, false},
		{"hourly", "1", AutoCompaction{}, false},
	} {
		got, err := ParseAutoCompaction(c.mode, c.retention)
		if got != c.want || (err == nil) != c.ok {
			t.Errorf("%s %s: %+v, %v", c.mode, c.retention, got, err)
		}
	}
	for _, bad := range []Config{
		{AutoCompaction: AutoCompaction{Period: 1, Revisions: 1}}, {Limits: Limits{TxnOps: -1}}, {Limits: Limits{RequestBytes: MaxRequestBytes + 1}}, {Limits: Limits{RequestBytes: -1}},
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
