package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/bench/internal/kubeload"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testkube"
)

// planeSettings holds the flags of the suite controlplane.
type planeSettings struct {
	nodes      int
	duration   time.Duration
	sampleFile string
}

func (p *planeSettings) addFlags(f *flag.FlagSet) {
	f.IntVar(&p.nodes, "nodes", 50, "controlplane, soak: number of simulated nodes, and of Deployments")
	f.DurationVar(&p.duration, "roll-time", 10*time.Minute, "controlplane: how long one measurement starts rollouts")
	f.StringVar(&p.sampleFile, "record-objects", "",
		"controlplane: write the stored objects to this `file`, as a sample for internal/kubeobjects")
}

// controlPlane returns the suite that measures the store under the real programs of Kubernetes.
func (s settings) controlPlane() suite {
	return suite{
		name: "controlplane",
		about: fmt.Sprintf("3 member processes under a Kubernetes control plane, %d simulated nodes, "+
			"as many Deployments that each roll every %v, medians of %d rounds of %v",
			s.plane.nodes, kubeload.RolloutPeriod, s.rounds, s.plane.duration),
		fresh: true,
		loads: []load{{
			name:    "a Kubernetes control plane",
			unit:    "requests",
			targets: []string{toAll},
			clients: []int{1},
			takes:   time.Minute + s.plane.duration,
			run:     runControlPlane,
		}},
		write: measure.WriteColumns(measure.Rollouts, measure.Writes, measure.PerSecond, measure.P50, measure.P99,
			measure.Failed, measure.CPUSeconds, measure.Memory, measure.Anonymous, measure.MemberDisk, measure.Device, measure.WriteBytes),
	}
}

func runControlPlane(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) (err error) {
	var timer callTimer
	var store []string
	for _, m := range srv.Members {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		defer l.Close()
		go timer.serve(l, m.Client)
		store = append(store, "http://"+l.Addr().String())
	}
	plane, err := startControlPlane(ctx, srv, testkube.Config{Store: store})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, plane.Stop()) }()
	work := kubeload.Start(ctx, plane, kubeload.Config{Nodes: r.plane.nodes})
	defer work.Stop()
	if err := work.Wait(readyTimeout); err != nil {
		return fmt.Errorf("prepare the load: %w", err)
	}
	leader, err := waitForLeader(ctx, srv, r.conns)
	if err != nil {
		return err
	}
	failedBefore, err := failedRequests(ctx, plane)
	if err != nil {
		return err
	}
	if err := r.record(ctx, srv, sample, func() (measure.Window, error) { return r.roll(ctx, work, &timer) }); err != nil {
		return err
	}
	failed, err := failedRequests(ctx, plane)
	if err != nil {
		return err
	}
	sample.Errors, sample.Note = failed-failedBefore, leaderChange(ctx, r.conns, leader)
	if sample.Ops == 0 || sample.Writes == 0 {
		return fmt.Errorf("%d rollouts caused %d requests and %d writes", sample.Rollouts, sample.Ops, sample.Writes)
	}
	if r.plane.sampleFile != "" {
		return recordObjects(ctx, r.conns[0], r.plane.sampleFile)
	}
	return nil
}

// roll measures one period of Kubernetes rollouts. Each request to the store counts as one operation in the result.
func (r *rig) roll(ctx context.Context, work *kubeload.Load, timer *callTimer) (measure.Window, error) {
	ctx, cancel := context.WithTimeout(ctx, r.plane.duration+readyTimeout)
	defer cancel()
	before, err := r.conns[0].Get(ctx, "/")
	if err != nil {
		return measure.Window{}, fmt.Errorf("read the revision: %w", err)
	}
	timer.take()
	begin := time.Now()
	rollouts, err := work.Roll(r.plane.duration)
	if err != nil {
		return measure.Window{}, err
	}
	w := measure.Latencies(timer.take(), time.Since(begin))
	after, err := r.conns[0].Get(ctx, "/")
	if err != nil {
		return w, fmt.Errorf("read the revision: %w", err)
	}
	w.Rollouts, w.Writes = rollouts, after.Header.Revision-before.Header.Revision
	return w, nil
}

// startControlPlane starts Kubernetes with the store and the flags of c. By default, Kubernetes runs its usual
// controllers, and compacts the store every five minutes.
func startControlPlane(ctx context.Context, srv *servers, c testkube.Config) (*testkube.ControlPlane, error) {
	addrs, err := srv.Ports.ReserveAny(1)
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(addrs[0], ":")
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	c.Dir, c.Kubeconfig, c.Port = srv.dir, filepath.Join(srv.dir, "kubeconfig"), port
	// Turn off the endpoint reconciler, which rejects loopback addresses. Permit address sharing (SO_REUSEADDR), so
	// that the API server can bind the port that was reserved for it.
	c.APIServer = append(c.APIServer,
		"--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--permit-address-sharing")
	// The default of 20 requests a second would delay the rollouts of a larger cluster.
	c.ControllerManager = append(c.ControllerManager, "--kube-api-qps=200", "--kube-api-burst=300")
	plane, err := testkube.Start(ctx, c)
	if errors.Is(err, exec.ErrNotFound) {
		err = fmt.Errorf("%w; run .ci/install, and add bin/tools/bin to the PATH", err)
	}
	return plane, err
}

// failedRequests returns how many of the API server's requests to the store have failed since its start.
func failedRequests(ctx context.Context, plane *testkube.ControlPlane) (sum int, err error) {
	metrics, err := plane.Open(ctx, "GET", "/metrics", "")
	if err != nil {
		return 0, err
	}
	defer metrics.Close()
	lines := bufio.NewScanner(metrics)
	for lines.Scan() {
		if series, value, _ := strings.Cut(lines.Text(), "} "); strings.HasPrefix(series, "etcd_request_errors_total{") {
			n, err := strconv.ParseFloat(value, 64)
			if err != nil {
				return 0, err
			}
			sum += int(n)
		}
	}
	return sum, lines.Err()
}
