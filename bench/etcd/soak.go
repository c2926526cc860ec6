package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/kubeload"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/bench/internal/soak"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/wait"
)

// The control plane alone writes too little to fill muster's log several times an hour, so the soak test also updates
// these objects.
var soakObjects = objects{prefix: "/soak/", keys: 1500, valueBytes: 12 << 10}

const soakRate = 50 // updates per second

// soakSettings holds the flags of the soak test.
type soakSettings struct {
	duration time.Duration
	seed     uint64
}

func (s *soakSettings) addFlags(f *flag.FlagSet) {
	f.DurationVar(&s.duration, "soak", 0, "run the soak test for this `duration`, instead of the suites")
	f.Uint64Var(&s.seed, "seed", 1, "soak: seed of the faults")
}

// period returns the time between two faults, compactions or full backups, which is also the TTL of Kubernetes' events.
func (s soakSettings) period() time.Duration {
	return min(max(s.duration/12, 20*time.Second), 5*time.Minute).Truncate(time.Second)
}

// soakTest is the soak test of one system.
type soakTest struct {
	soakSettings
	dir, binary string
	log         *log.Logger

	srv    *servers
	tls    *tls.Config
	probes []*clientv3.Client // one for each member
	begin  time.Time          // of the load

	mu     sync.Mutex
	result soak.Run
}

// runSoak runs the soak test on all systems at the same time. A failure of one system doesn't stop the other.
func (s settings) runSoak(ctx context.Context, about measure.About) error {
	dir, err := os.MkdirTemp(s.dataDir, "soak-")
	if err != nil {
		return err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	log.Printf("seed %d; logs and samples are in %s", s.soak.seed, dir)
	about.Settings = fmt.Sprintf("Kubernetes with %d nodes, and %d updates of %d KB a second; seed %d",
		s.plane.nodes, soakRate, soakObjects.valueBytes>>10, s.soak.seed)
	runs, errs := make([]soak.Run, len(s.systems)), make([]error, len(s.systems))
	var wg sync.WaitGroup
	for i, name := range s.systems {
		t := &soakTest{
			soakSettings: s.soak,
			dir:          filepath.Join(dir, name),
			binary:       s.binaries[name],
			log:          log.New(os.Stderr, name+": ", log.LstdFlags|log.Lmsgprefix),
			result:       soak.Run{About: about, System: name, Duration: s.soak.duration, Failed: "the run has not ended"},
		}
		wg.Go(func() {
			errs[i] = t.finish(t.run(ctx, s.plane.nodes))
			runs[i] = t.result
		})
	}
	wg.Wait()
	if s.json {
		errs = append(errs, writeJSON(runs))
	}
	return errors.Join(errs...)
}

// run starts the cluster and its control plane, runs the load with its faults, and checks the data and the backups.
func (t *soakTest) run(ctx context.Context, nodes int) error {
	ctx, cancel := context.WithTimeout(ctx, t.duration+3*readyTimeout)
	defer cancel()
	var store soakStore = soakMuster{t}
	if t.result.System == "etcd" {
		store = soakEtcd{t}
	}
	defer t.stop()
	if err := t.start(ctx, store); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	client, err := t.dial(t.srv.Members...)
	if err != nil {
		return err
	}
	defer client.Close()
	sampler, err := newSampler(ctx, t)
	if err != nil {
		return err
	}
	if err := soakObjects.fill(ctx, client); err != nil {
		return err
	}
	u, err := newUpdater(ctx, soakObjects, []*clientv3.Client{client}, t.probes[0])
	if err != nil {
		return err
	}
	err = t.underKubernetes(ctx, nodes, t.injectFaults, store.takeBackups, sampler.run, func(ctx context.Context) error {
		_, err := arrivals(soakRate).Run(ctx, sampler.timed(u.update), measure.For(t.duration))
		return err
	})
	if err != nil {
		return errors.Join(err, alive(t.srv.Members[:faulty]), u.verify(ctx))
	}
	return errors.Join(u.verify(ctx), t.checkStored(ctx, u), t.checkAgreement(ctx), store.verifyBackups(ctx),
		alive(t.srv.Members))
}

// underKubernetes starts a control plane, and then runs its rollouts and the tasks concurrently, until all have ended
// or one has failed.
func (t *soakTest) underKubernetes(ctx context.Context, nodes int, tasks ...func(context.Context) error) (err error) {
	noElection := []string{"--leader-elect=false"} // a program that fails to renew its lease would exit
	plane, err := startControlPlane(ctx, t.srv, testkube.Config{
		// The API server uses one member, as with kubeadm. Otherwise the faults would move its watches to the
		// members that are never restarted, which would look like a leak.
		Store: []string{"https://" + t.srv.Members[0].Client},
		Env:   []string{testkube.LessGC},
		APIServer: []string{
			"--etcd-cafile=" + t.file(caFile), "--etcd-certfile=" + t.file(certFile), "--etcd-keyfile=" + t.file(keyFile),
			"--etcd-compaction-interval=" + t.period().String(), "--event-ttl=" + t.period().String(),
		},
		Scheduler:         noElection,
		ControllerManager: noElection,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plane.Stop()) }()
	g, ctx := errgroup.WithContext(ctx)
	work := kubeload.Start(ctx, plane, kubeload.Config{Nodes: nodes, History: 2, Retry: true})
	defer work.Stop()
	if err := work.Wait(readyTimeout); err != nil {
		return fmt.Errorf("prepare the load: %w", err)
	}
	t.log.Printf("the load runs for %v", t.duration)
	t.begin = time.Now()
	g.Go(func() error { _, err := work.Roll(t.duration); return err })
	for _, task := range tasks {
		g.Go(func() error { return task(ctx) })
	}
	return g.Wait()
}

// every calls f at each multiple of the interval, until the load ends or f fails.
func (t *soakTest) every(ctx context.Context, interval time.Duration, f func() error) error {
	for at := interval; at < t.duration; at = time.Since(t.begin).Truncate(interval) + interval {
		if err := wait.Sleep(ctx, at-time.Since(t.begin)); err != nil {
			return err
		}
		if err := f(); err != nil {
			return err
		}
	}
	return nil
}

// record changes the result and saves it, so that the samples survive even if this process is killed.
func (t *soakTest) record(change func(*soak.Run)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.result)
	text, err := json.Marshal([]soak.Run{t.result})
	if err != nil {
		return err
	}
	file := t.file("samples.json")
	if err := os.WriteFile(file+".part", text, 0o644); err != nil {
		return err
	}
	return os.Rename(file+".part", file)
}

// finish records and logs the outcome of a run that has ended with runErr. If the test has passed, finish deletes the
// data and the backups. The logs and the samples always stay.
func (t *soakTest) finish(runErr error) error {
	err := t.record(func(r *soak.Run) {
		if r.Failed = ""; runErr != nil {
			r.Failed = runErr.Error()
		}
	})
	for _, q := range soak.Quantities {
		if before, after := t.result.Levels(q); after > 0 {
			t.log.Printf("%s: %.1f in the second quarter, %.1f in the last", q.Name, before, after)
		}
	}
	switch err := cmp.Or(runErr, err, t.result.Check()); {
	case err == nil:
		t.log.Print("passed")
	case errors.Is(err, soak.ErrTooShort):
		t.log.Printf("%v; the other checks have passed", err)
	default:
		t.log.Printf("failed: %v", err)
		return fmt.Errorf("the soak test of %s has failed; see %s", t.result.System, t.dir)
	}
	for _, m := range t.srv.Members {
		err = errors.Join(err, os.RemoveAll(m.Dir))
	}
	return errors.Join(err, os.RemoveAll(t.file(backupDir)))
}
