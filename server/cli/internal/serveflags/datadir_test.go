package serveflags

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
)

func TestNoEmptyNodeBesideTheDataOfAnotherHostName(t *testing.T) {
	_, own, err := Defaults("", "")
	if err != nil {
		t.Skip(err)
	}
	for _, tt := range []struct {
		files, args string
		want        string // in the error; empty: no error
	}{
		{"", "--single", ""},
		{"old.muster/identity", "--single", "--name old;"},
		{"old.muster/identity", "--seeds=a:1,b:1", "--name old;"},
		{"a.muster/identity b.muster/identity", "--single", "a.muster, b.muster"},
		{"old.muster/identity " + own + "/identity", "--single", ""},
		{"old.muster/identity", "--single --name=old", ""},
		{"old.muster/identity", "--single --name=second", ""},
		{"old.muster/identity", "--single --data-dir=new", ""},
		{"notes.muster/text file.muster", "--single", ""},
	} {
		t.Chdir(t.TempDir())
		for file := range strings.FieldsSeq(tt.files) {
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
		f := New(set)
		if err := set.Parse(strings.Fields(tt.args)); err != nil {
			t.Fatal(err)
		}
		cfg, err := f.ServerConfig(nil)
		if err != nil {
			t.Fatal(err)
		}
		err = f.CheckHostName(cfg.Node.DataDir)
		if (err == nil) != (tt.want == "") || err != nil && (!errors.Is(err, muster.ErrData) || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%+v: got %v", tt, err)
		}
	}
}
