package certs_test

import (
	"crypto/x509"
	"encoding/binary"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// TestFilesFromOtherPrograms: PowerShell writes UTF-16, Notepad a byte order mark,
// and what is copied out of YAML is indented.
func TestFilesFromOtherPrograms(t *testing.T) {
	for name, save := range map[string]func(string) string{
		"UTF-16": func(s string) string {
			b := []byte("\xff\xfe")
			for _, r := range s {
				b = binary.LittleEndian.AppendUint16(b, uint16(r))
			}
			return string(b)
		},
		"byte order mark":        func(s string) string { return "\ufeff" + s },
		"Windows line endings":   func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"old Mac line endings":   func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"indented":               func(s string) string { return "  " + strings.ReplaceAll(s, "\n", "\n  ") },
		"comment in Windows1252": func(s string) string { return "# B\xfcro\n" + s },
	} {
		ca := testcert.New(t, "ca")
		pair := ca.Issue("n1", -time.Hour, time.Hour)
		revoked := ca.File + ".crl"
		ca.Revoke(revoked, pair)
		for _, file := range []string{ca.File, pair.Cert, pair.Key, revoked} {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(save(string(b))), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := certs.ReadKeyPair(pair.Cert, pair.Key); err != nil {
			t.Errorf("%s: certificate and key: %v", name, err)
		}
		if _, err := certs.ReadPool(ca.File); err != nil {
			t.Errorf("%s: authority: %v", name, err)
		}
		files := certs.Files{Cert: pair.Cert, Key: pair.Key, Revoked: revoked}
		if c, err := files.LoadWith(certs.ReadKeyPair, x509.ExtKeyUsageServerAuth); err != nil || len(c.Revoked) != 1 {
			t.Errorf("%s: revoked certificates: %v, %v", name, c.Revoked, err)
		}
	}
}

func TestFilesWithoutCertificates(t *testing.T) {
	if _, err := certs.ReadPool("files_test.go"); err == nil || err.Error() != "files_test.go holds no certificate in PEM" {
		t.Error(err)
	}
	if _, err := certs.ReadPool("/dev/zero"); err == nil || !strings.Contains(err.Error(), "has more than") {
		t.Errorf("a file without an end: %v", err)
	}
}
