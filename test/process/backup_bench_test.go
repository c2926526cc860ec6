package process

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/s3test"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// BenchmarkShippingAgainstNone compares the rate of puts in two clusters, of which one ships its changes to a
// directory. Each iteration loads each cluster for a second, so that both see the same disturbances. The maximum
// loss is so short that nearly all shipping happens within that second.
func BenchmarkShippingAgainstNone(b *testing.B) {
	for _, load := range []struct{ clients, valueBytes int }{{1, 256}, {100, 256}, {100, 4 << 10}, {16, 100 << 10}} {
		b.Run(fmt.Sprintf("clients=%d/bytes=%d", load.clients, load.valueBytes), func(b *testing.B) {
			values := valuesOfSize(load.valueBytes)
			plain := dialForBenchmark(b, startForBenchmark(b)...)
			shipping := dialForBenchmark(b, startForBenchmark(b, "--backup-to", b.TempDir(), "--backup-max-loss", "200ms")...)
			runMuster(b, nil, "backup", "now", "--endpoint", shipping.Endpoints()[0])
			var without, with float64
			for b.Loop() {
				without += putForASecond(b, plain, load.clients, values)
				with += putForASecond(b, shipping, load.clients, values)
			}
			runMuster(b, nil, "backup", "status", "--endpoint", shipping.Endpoints()[0])
			b.ReportMetric(without/float64(b.N), "none-puts/s")
			b.ReportMetric(with/float64(b.N), "shipping-puts/s")
			b.ReportMetric(with/without, "shipping/none")
		})
	}
}

// BenchmarkBackupBySize measures a full backup of one member to S3, including its verification, and a restore.
// Run it with -benchtime 1x and SeaweedFS: the fake server keeps its objects in memory.
func BenchmarkBackupBySize(b *testing.B) {
	for _, megabytes := range []int{500, 5000} {
		b.Run(fmt.Sprintf("MB=%d", megabytes), func(b *testing.B) {
			s3 := s3test.StartWeed(b)
			const to = "s3://" + s3test.Bucket
			m := testproc.Founders(b, 1, testproc.Config{Program: testproc.Muster(b)}).Members[0]
			m.Env = s3.Env()
			start := func() *clientv3.Client {
				if err := m.Start(); err != nil {
					b.Fatal(err)
				}
				return dialForBenchmark(b, m.Client)
			}
			c := start()
			runMuster(b, nil, "backup", "set", "--to", to, "--max-loss", "off", "--endpoint", m.Client)
			fillMegabytes(b, c, megabytes)
			m.Kill() // otherwise the backup could reuse the memory that the writes have needed
			start()
			for b.Loop() {
				before, began := anonymousMiB(m.PID()), time.Now()
				peak := watchMemory(m.PID())
				runMuster(b, nil, "backup", "now", "--endpoint", m.Client)
				b.ReportMetric(time.Since(began).Seconds(), "backup-s")
				b.ReportMetric(peak()-before, "backup-extra-MiB")

				began = time.Now()
				b.ReportMetric(runMuster(b, s3.Env(), "restore", "--from", to, "--data-dir", filepath.Join(b.TempDir(), "new")), "restore-MiB")
				b.ReportMetric(time.Since(began).Seconds(), "restore-s")
			}
		})
	}
}

// valuesOfSize returns a function that returns values of n bytes. They compress about as well as base64.
func valuesOfSize(n int) func() string {
	text, random := make([]byte, 32<<20), rand.New(rand.NewPCG(1, 2))
	for i := range text {
		text[i] = '0' + byte(random.IntN(64))
	}
	all := string(text)
	return func() string { return all[rand.IntN(len(all)-n):][:n] }
}

// fillMegabytes writes keys with values of 1000 bytes.
func fillMegabytes(b *testing.B, c *clientv3.Client, megabytes int) {
	const writers, perTxn = 4, 100
	value := valuesOfSize(1000)
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			for i := w * perTxn; i < megabytes*1000 && !b.Failed(); i += writers * perTxn {
				var ops []clientv3.Op
				for k := range perTxn {
					ops = append(ops, clientv3.OpPut(fmt.Sprintf("/keys/%09d", i+k), value()))
				}
				if _, err := c.Txn(b.Context()).Then(ops...).Commit(); err != nil {
					b.Error(err)
				}
			}
		})
	}
	group.Wait()
}

// dialForBenchmark returns a client of a cluster that accepts writes.
func dialForBenchmark(b *testing.B, endpoints ...string) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { c.Close() })
	putForASecond(b, c, 10, valuesOfSize(256))
	return c
}

// runMuster runs a command that must succeed, and returns its peak memory in MiB.
func runMuster(b *testing.B, env []string, args ...string) float64 {
	p := testproc.Process{Log: filepath.Join(b.TempDir(), "log"), Env: env}
	if err := p.Start(testproc.Muster(b), args...); err != nil {
		b.Fatal(err)
	}
	peak := watchMemory(p.PID())
	if <-p.Done(); p.ExitCode() != 0 {
		b.Fatalf("muster %v: %s", args, p.Output())
	}
	return peak()
}

// watchMemory samples the memory of a process until the returned function is called, which returns the peak.
func watchMemory(pid int) (peakMiB func() float64) {
	stop, result := make(chan struct{}), make(chan float64)
	go func() {
		for peak := 0.0; ; {
			select {
			case <-stop:
				result <- peak
				return
			case <-time.After(20 * time.Millisecond):
				peak = max(peak, anonymousMiB(pid))
			}
		}
	}()
	return func() float64 { close(stop); return <-result }
}

// anonymousMiB returns the resident memory of a process that no file backs, or 0 if it is unknown.
func anonymousMiB(pid int) float64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	kB, _, _ := strings.Cut(rest, "kB")
	n, _ := strconv.ParseFloat(strings.TrimSpace(kB), 64)
	return n / 1024
}
