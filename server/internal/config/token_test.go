//go:build unix

package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/pki"
)

func TestTokenFileWarningNamesTheKindOfToken(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	witness, err := muster.NewWitnessToken(pki.Witness{Name: "w", Addr: "w:2380"})
	if err := errors.Join(err, os.WriteFile(file, nil, 0o600), os.Chmod(file, 0o644)); err != nil {
		t.Fatal(err)
	}
	for token, want := range map[string]string{muster.NewToken(0): "is root of the cluster", witness: "can pose as the witness"} {
		if got := TokenFileWarning(file, token); !strings.Contains(got, want) {
			t.Errorf("got %q, want a warning with %q", got, want)
		}
	}
}
