package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
)

// point is one benchmark case: a workload, a number of clients, and the members that the
// clients connect to. Every round measures each point on each system.
type point struct {
	load
	clients int
	target  string
	report  *measure.Report
}

// points returns the measurements of a suite, in the order in which they run.
func (s settings) points(u suite, about measure.About) []point {
	about.Settings = u.about
	var ps []point
	for _, l := range u.loads {
		report := &measure.Report{About: about, Title: l.name, Size: l.cluster.size, Unit: l.unit, Systems: s.systems, Subject: "muster"}
		if l.only != "" {
			if report.Systems = []string{l.only}; !slices.Contains(s.systems, l.only) {
				continue
			}
		}
		if l.clients == nil {
			l.clients = s.clients
		}
		for _, target := range l.targets {
			for _, n := range l.clients {
				if slices.Contains(s.targets, target) {
					ps = append(ps, point{load: l, clients: n, target: target, report: report})
				}
			}
		}
	}
	return ps
}

// groups splits the benchmark cases of the suite into groups that share their servers.
func (u suite) groups(ps []point) (groups [][]point) {
	for i, p := range ps {
		if i == 0 || u.fresh || p.cluster != ps[i-1].cluster {
			groups = append(groups, nil)
		}
		groups[len(groups)-1] = append(groups[len(groups)-1], p)
	}
	return groups
}

func (s settings) roundsOf(u suite) int {
	if u.once {
		return 1
	}
	return s.rounds
}

// measure measures the points ps of a suite on every system and adds the samples to their
// reports. Every other round reverses the order of the systems, so that a gradual change in
// the machine's speed favours no system.
func (s settings) measure(ctx context.Context, dir string, u suite, ps []point) {
	for round := range s.roundsOf(u) {
		for _, group := range u.groups(ps) {
			for i := range s.systems {
				if round%2 == 1 {
					i = len(s.systems) - 1 - i
				}
				s.measureGroup(ctx, dir, s.systems[i], round+1, group, u.independent)
			}
		}
	}
}

// measureGroup starts one system, and measures all benchmark cases of the group on it. Unless the cases are
// independent, it stops at the first failure.
func (s settings) measureGroup(ctx context.Context, dir, system string, round int, group []point, independent bool) {
	group = slices.DeleteFunc(slices.Clone(group), func(p point) bool { return p.only != "" && p.only != system })
	if len(group) == 0 {
		return
	}
	done := 0
	err := ctx.Err()
	if err == nil {
		err = s.withServers(ctx, dir, system, group[0].cluster, func(srv *servers, probes []*clientv3.Client) error {
			for _, p := range group {
				sample := measure.Sample{System: system, Clients: p.clients, Target: p.target, Round: round}
				switch err := s.window(ctx, srv, probes, p.load, &sample); {
				case err != nil && !independent:
					return err
				case err != nil:
					p.report.Failed = append(p.report.Failed, fmt.Sprintf("%s: %v", p.what(system, round), err))
					fmt.Fprintf(os.Stderr, "%s: FAILED: %v\n", p.what(system, round), err)
				case !independent: // independent loads print their own results
					fmt.Fprintf(os.Stderr, "%s: %.0f/s, p50 %.2f ms, %.0f CPU µs/op, %d errors\n",
						p.what(system, round), sample.PerSecond, sample.P50, sample.CPUPerOp, sample.Errors)
				}
				p.report.Samples = append(p.report.Samples, sample)
				done++
			}
			return nil
		})
	}
	if err == nil || done == len(group) {
		return
	}
	for _, p := range group[done:] {
		p.report.Failed = append(p.report.Failed, fmt.Sprintf("%s: %v", p.what(system, round), err))
	}
	fmt.Fprintf(os.Stderr, "%s: %v\n", group[done].what(system, round), err)
}

func (p point) what(system string, round int) string {
	name := p.name
	if p.cluster.size != "" {
		name += ", " + p.cluster.size
	}
	return fmt.Sprintf("round %d, %s, %s, %d clients to %s", round, system, name, p.clients, p.target)
}

// estimate returns how long the measurements will take.
func (s settings) estimate(u suite, ps []point) time.Duration {
	const start = 4 * time.Second
	round := time.Duration(len(u.groups(ps))*len(s.systems)) * start
	for _, p := range ps {
		round += cmp.Or(p.takes, s.warmUp+s.duration+time.Second) * time.Duration(len(p.report.Systems))
	}
	return time.Duration(s.roundsOf(u)) * round
}
