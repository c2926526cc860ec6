package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	listedKeys     = 50_000 // 100 MB of small values
	listsMemory    = "GOMEMLIMIT=1GiB"
	memoryInterval = 10 * time.Millisecond // between two readings of the resident memory
)

// lists returns the suite that measures a member's memory under many large responses.
func (s settings) lists() suite {
	return suite{
		name:  "lists",
		about: fmt.Sprintf("1 member process with %s, killed above %d MiB of resident memory", listsMemory, s.maxMemory),
		write: measure.WritePeaks,
		loads: []load{{
			name:    fmt.Sprintf("%d concurrent lists of 100 MB", s.listers),
			unit:    "lists",
			targets: []string{toAll},
			clients: []int{s.listers},
			cluster: cluster{single: true, env: listsMemory},
			takes:   30 * time.Second,
			run:     concurrentLists,
		}},
	}
}

func concurrentLists(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
	o, m := pods(listedKeys), srv.Members[0]
	ctx, cancel := context.WithTimeout(ctx, 2*readyTimeout)
	defer cancel()
	if err := o.fill(ctx, r.conns[0]); err != nil {
		return fmt.Errorf("prepare the load: %w", err)
	}
	if err := errors.Join(measure.WaitIdle(ctx, quietAfterWrites, srv.usage), measure.ResetPeak(m.PID())); err != nil {
		return err
	}
	var (
		mu     sync.Mutex
		took   []time.Duration
		failed []error
		wg     sync.WaitGroup
	)
	begin := time.Now()
	for range sample.Clients {
		wg.Go(func() {
			err := listAtOnce(ctx, m, o)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed = append(failed, err)
			} else {
				took = append(took, time.Since(begin))
			}
		})
	}
	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	bound := r.maxMemory << 20
	peak, err := watchMemory(srv.usage, bound, done)
	if err != nil || peak > bound {
		m.Kill()
	}
	<-done
	sample.Window = measure.Latencies(took, time.Since(begin))
	sample.PeakRSS, sample.Errors = peak, len(failed)
	if peak > bound {
		sample.KilledOver = bound
	} else if len(failed) > 0 {
		sample.FirstError = failed[0].Error()
	}
	return err
}

// listAtOnce reads all keys of o in one request, over a new connection.
func listAtOnce(ctx context.Context, m *testproc.Member, o objects) error {
	conn, err := dialWithoutRetries(m)
	if err != nil {
		return err
	}
	defer conn.Close()
	raw, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(o.prefix), RangeEnd: []byte(o.end(0))})
	if err != nil {
		return err
	}
	resp := (*clientv3.GetResponse)(raw)
	return errors.Join(expectRange(resp, o.keys, o.keys, o.key(0), o.key(o.keys-1)), expectValues(resp, o.valueBytes, o.valueBytes))
}

// watchMemory polls the server's peak RSS until done is closed or the peak exceeds bound, and returns the peak. It
// returns an error if this process, which buffers the responses, uses more than twice the bound.
func watchMemory(usage func() (measure.Usage, error), bound int64, done <-chan struct{}) (int64, error) {
	for finished := false; ; {
		select {
		case <-done:
			finished = true
		case <-time.After(memoryInterval):
		}
		server, err := usage()
		if err != nil || finished || server.PeakRSS > bound {
			return server.PeakRSS, err
		}
		if own, err := measure.Self(); err != nil || own.RSS > 2*bound {
			return server.PeakRSS, errors.Join(fmt.Errorf("the client uses %d MiB; raise -max-memory", own.RSS>>20), err)
		}
	}
}
