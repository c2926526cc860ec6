package serveflags

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// differences lists the fields in which two configurations differ. A zero field of got stands for the value in defaults.
func differences(path string, got, want, defaults reflect.Value) (list []string) {
	switch {
	case got.Kind() == reflect.Struct:
		if cfg, ok := reflect.TypeAssert[muster.Config](got); ok {
			options := func(c muster.Config) reflect.Value { return reflect.ValueOf(*private.Options(&c)) }
			list = differences(path, options(cfg), options(want.Interface().(muster.Config)), options(defaults.Interface().(muster.Config)))
		}
		for field := range got.Type().Fields() {
			if i := field.Index[0]; field.IsExported() {
				list = append(list, differences(path+"."+field.Name, got.Field(i), want.Field(i), defaults.Field(i))...)
			}
		}
	case got.Kind() == reflect.Func && got.IsNil() == want.IsNil():
	case got.IsZero() && got.Kind() != reflect.Bool && reflect.DeepEqual(want.Interface(), defaults.Interface()):
	case !reflect.DeepEqual(got.Interface(), want.Interface()):
		list = append(list, fmt.Sprintf("%s is %v, want %v", path, got, want))
	}
	return list
}

// Package server has its own list of the fields that etcd's settings change.
func TestServerReadsEtcdsFileAsTheCommandDoes(t *testing.T) {
	depth.Slow(t)
	t.Chdir(t.TempDir())
	const secure = `
listen-client-urls: https://127.0.0.1:2379
listen-peer-urls: https://127.0.0.1:2380
initial-advertise-peer-urls: https://127.0.0.1:2380
`
	const certificates = `
client-transport-security: {cert-file: c.crt, key-file: c.key, trusted-ca-file: ca.crt}
peer-transport-security: {cert-file: p.crt, key-file: p.key}
`
	files := []string{""}
	for _, m := range manifests {
		files = append(files, m.file)
	}
	for _, name := range etcdflags.Names() {
		if strings.HasPrefix(name, "discovery") || name == "force-new-cluster" {
			continue
		}
		for _, value := range []string{"true", "false", "0", "7", "text", "http://127.0.0.1:7", "InitialCorruptCheck=true"} {
			line := name + ": " + value + "\n"
			files = append(files, line, secure+line, secure+certificates+line)
		}
	}
	_, defaults, _ := parseEtcd(t, nil)
	path, compared := filepath.Join(t.TempDir(), "etcd.yml"), 0
	for _, file := range files {
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		r, want, wantErr := parseEtcd(t, nil, "--config-file="+path)
		got, err := server.ConfigFromEtcdFile(t.Context(), path)
		if wantErr == nil {
			wantErr = r.NoCluster
		}
		if err != nil || wantErr != nil {
			if err == nil || wantErr == nil {
				t.Errorf("%s\nthe error is %v, want %v", file, err, wantErr)
			}
			continue
		}
		if got.Etcd.WALDir != r.WALDir || len(got.Etcd.Warnings) < len(r.Notes) {
			t.Errorf("%s\ngot %+v, want %+v", file, got.Etcd, r)
		}
		got.Etcd = server.Etcd{}
		compared++
		for _, d := range differences("Config", reflect.ValueOf(got), reflect.ValueOf(want.Config), reflect.ValueOf(defaults.Config)) {
			t.Errorf("%s\n%s", file, d)
		}
	}
	if compared < len(files)/3 {
		t.Errorf("only %d of %d files are valid", compared, len(files))
	}
}
