package process

import (
	"context"
	"crypto/tls"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	library "github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// BenchmarkTokenAgainstFiles compares the rate of puts in two clusters with mutual TLS on both
// ports: one has a token, the other certificates from files. Each iteration loads each cluster
// for a second, so that both see the same disturbances.
func BenchmarkTokenAgainstFiles(b *testing.B) {
	ca := testcert.New(b, "ca")
	own, alice := ca.Issue("member", -time.Hour, time.Hour), ca.Issue("alice", -time.Hour, time.Hour)
	withFiles := startForBenchmark(b, "--peer-tls-cert", own.Cert, "--peer-tls-key", own.Key, "--peer-tls-ca", ca.File,
		"--tls-cert", own.Cert, "--tls-key", own.Key, "--tls-ca", ca.File, "--tls-client-auth")
	token, dir := library.NewToken(0), b.TempDir()
	withToken := startForBenchmark(b, "--token", token)
	runMuster(b, []string{"MUSTER_TOKEN=" + token}, "put", "k", "v", "--endpoint", "https://"+withToken[0], longTimeout) // waits for the cluster
	issue := exec.Command(testproc.Muster(b), "cert", "client", "alice", "--dir", dir, "--endpoint", "https://"+withToken[0], longTimeout)
	issue.Env = []string{"MUSTER_TOKEN=" + token}
	if out, err := issue.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	issued := filepath.Join(dir, "alice")
	files := dialWithCertificate(b, withFiles, alice.Cert, alice.Key, ca.File)
	tokens := dialWithCertificate(b, withToken, issued+".crt", issued+".key", issued+"-ca.crt")
	for _, clients := range []int{1, 100} {
		b.Run("clients="+strconv.Itoa(clients), func(b *testing.B) {
			var byFiles, byToken float64
			for b.Loop() {
				byFiles += putForASecond(b, files, clients, sameValue)
				byToken += putForASecond(b, tokens, clients, sameValue)
			}
			b.ReportMetric(byFiles/float64(b.N), "files-puts/s")
			b.ReportMetric(byToken/float64(b.N), "token-puts/s")
			b.ReportMetric(byToken/byFiles, "token/files")
		})
	}
}

// startForBenchmark starts three members, and returns their endpoints.
func startForBenchmark(b *testing.B, flags ...string) []string {
	c := testproc.Founders(b, 3, testproc.Config{Program: testproc.Muster(b), Flags: flags})
	if err := c.Start(); err != nil {
		b.Fatal(err)
	}
	return c.Endpoints()
}

// dialWithCertificate returns a client of a cluster that accepts writes.
func dialWithCertificate(b *testing.B, endpoints []string, cert, key, authority string) *clientv3.Client {
	pair, err := certs.ReadKeyPair(cert, key)
	if err != nil {
		b.Fatal(err)
	}
	roots, err := certs.ReadPool(authority)
	if err != nil {
		b.Fatal(err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots}
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, Logger: zap.NewNop()})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	putForASecond(b, c, 10, sameValue)
	return c
}

var value256 = strings.Repeat("v", 256)

func sameValue() string { return value256 }

// putForASecond returns the rate of puts that the given number of clients reach.
func putForASecond(b *testing.B, c *clientv3.Client, clients int, value func() string) float64 {
	ctx, cancel := context.WithTimeout(b.Context(), patience)
	defer cancel()
	var puts atomic.Int64
	var writers sync.WaitGroup
	start := time.Now()
	for range clients {
		writers.Go(func() {
			for time.Since(start) < time.Second {
				if _, err := c.Put(ctx, strconv.FormatInt(puts.Add(1), 10), value()); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	writers.Wait()
	return float64(puts.Load()) / time.Since(start).Seconds()
}
