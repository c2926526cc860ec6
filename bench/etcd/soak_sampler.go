package main

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/bench/internal/soak"
)

// sampler takes the samples of a soak test.
type sampler struct {
	test *soakTest

	mu       sync.Mutex
	took     []time.Duration // by the updates since the last sample
	failed   int             // how many of those have failed
	data     int64           // bytes of the current keys and values
	watchErr error
}

// newSampler returns a sampler for a store that is still empty. It follows the size of the data with a watch, until ctx
// ends. The size that a store reports would include leaked space, and so excuse it.
func newSampler(ctx context.Context, t *soakTest) (*sampler, error) {
	events, err := watch(ctx, t.probes[0], "/", clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	s := &sampler{test: t}
	go s.countData(events)
	return s, nil
}

func (s *sampler) countData(events clientv3.WatchChan) {
	sizes := map[string]int64{}
	for resp := range events {
		s.mu.Lock()
		for _, e := range resp.Events {
			key := string(e.Kv.Key)
			s.data -= sizes[key]
			delete(sizes, key)
			if e.Type == clientv3.EventTypePut {
				sizes[key] = int64(len(key) + len(e.Kv.Value))
				s.data += sizes[key]
			}
		}
		s.watchErr = resp.Err()
		s.mu.Unlock()
	}
}

// timed returns an operation that calls update, and notes its latency for the next sample.
func (s *sampler) timed(update func(context.Context, int) error) func(context.Context, int) error {
	return func(ctx context.Context, n int) error {
		begin := time.Now()
		err := update(ctx, n)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.took = append(s.took, time.Since(begin))
		if err != nil {
			s.failed++
		}
		return err
	}
}

// run records samples until the load ends.
func (s *sampler) run(ctx context.Context) error {
	return s.test.every(ctx, max(time.Second, s.test.period()/30), func() error {
		sample, err := s.take()
		if err != nil {
			return err
		}
		return s.test.record(func(r *soak.Run) { r.Samples = append(r.Samples, sample) })
	})
}

func (s *sampler) take() (soak.Sample, error) {
	t := s.test
	s.mu.Lock()
	w, err := measure.Latencies(s.took, time.Second), s.watchErr
	sample := soak.Sample{At: time.Since(t.begin), Data: s.data, P50: w.P50, P99: w.P99, Errors: s.failed}
	s.took, s.failed = nil, 0
	s.mu.Unlock()

	for _, m := range t.srv.Members {
		disk, diskErr := measure.DiskBytes(m.Dir)
		sample.Disk, err = max(sample.Disk, disk), errors.Join(err, diskErr)
	}
	metrics := map[string]*float64{
		"process_resident_memory_bytes": &sample.RSS,
		"go_memstats_heap_inuse_bytes":  &sample.Heap,
		"process_open_fds":              &sample.Descriptors,
		"go_goroutines":                 &sample.Goroutines,
	}
	if t.srv.system.name == "muster" {
		metrics["muster_log_compactions_total"] = &sample.LogCompactions
		metrics["muster_backup_uploader"] = &sample.Uploaders
	}
	// Each sample uses a new connection, so that a member that leaks connections fails the test.
	client := &http.Client{Timeout: startTimeout, Transport: &http.Transport{TLSClientConfig: t.tls, DisableKeepAlives: true}}
	for _, m := range t.srv.Members[:faulty] {
		err = errors.Join(err, addMetrics(client, "https://"+m.Client, metrics))
	}
	return sample, err
}
