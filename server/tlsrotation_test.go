package server

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// A certificate and its key are replaced by two renames. A mismatch that lasts must still be noticed.
func TestLastKeyPairServesDuringARotation(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		ca := testcert.New(t, "ca")
		own := ca.Issue("first", -time.Hour, time.Hour)
		s, _ := single(t, func(c *Config) {
			c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key}
			c.Node.PeerTLS = muster.PeerTLS{CertFile: own.Cert, KeyFile: own.Key, CAFile: ca.File}
		})
		second, third := ca.Issue("second", -time.Hour, time.Hour), ca.Issue("third", -time.Hour, time.Hour)
		cfg := clientConfig(t, ca.File, &own)
		expect := func(want string) {
			t.Helper()
			for _, addr := range []string{strings.TrimPrefix(s.ClientAddr(), "https://"), s.Status().Self.PeerAddr} {
				got := ""
				conn, err := dialTLS(t, addr, cfg)
				if err == nil {
					got = conn.ConnectionState().PeerCertificates[0].Subject.CommonName
					conn.Close()
				}
				if got != want {
					t.Errorf("%s shows the certificate of %q, want %q (%v)", addr, got, want, err)
				}
			}
		}
		rename := func(from, to string) {
			if err := os.Rename(from, to); err != nil {
				t.Fatal(err)
			}
		}
		rename(second.Key, own.Key)
		expect("first")
		time.Sleep(time.Minute)
		expect("")
		rename(second.Cert, own.Cert)
		expect("second")
		rename(third.Cert, own.Cert)
		expect("second")
	})
}
