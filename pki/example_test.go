package pki_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/pki"
)

// A member takes its certificate from memory, and the program renews it while the member runs.
func ExampleSource() {
	var current atomic.Pointer[pki.Credentials]
	current.Store(issue("first"))

	dir, err := os.MkdirTemp("", "muster")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	cfg := muster.Config{Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	cfg.PeerTLS.Source = func(x509.ExtKeyUsage) (pki.Credentials, error) { return *current.Load(), nil }
	node, err := muster.Start(context.Background(), cfg, new(mustertest.Journal))
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	printCertificate(node.PeerAddr(), current.Load())
	current.Store(issue("second"))
	printCertificate(node.PeerAddr(), current.Load())
	// Output:
	// CN=first
	// CN=second
}

// issue stands for a secret store. Its certificates are their own authority.
func issue(name string) *pki.Credentials {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		log.Fatal(err)
	}
	template := &x509.Certificate{
		Subject:  pkix.Name{CommonName: name},
		DNSNames: []string{"member"},
		NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		log.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		log.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	return &pki.Credentials{Certificate: tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, Roots: roots}
}

// printCertificate connects to a peer port and prints the subject of its certificate.
func printCertificate(addr string, c *pki.Credentials) {
	conn, err := tls.Dial("tcp", addr, &tls.Config{ServerName: "member", RootCAs: c.Roots, Certificates: []tls.Certificate{c.Certificate}})
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	fmt.Println(conn.ConnectionState().PeerCertificates[0].Subject)
}
