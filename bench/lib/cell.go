package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

// cellSpec describes one measurement of one system. Each measurement runs in its own
// process, so that the systems share no heap and their CPU time can be told apart.
type cellSpec struct {
	options
	System    string
	Proposers int
	PerSecond int // the rate of commands in the suite snapshots; 0 in the others
	PerCall   int // the number of commands in a call of cluster.ProposeAll; 0: the cell calls cluster.Propose
	WarmUp    time.Duration
	Duration  time.Duration
	Profile   string // the file for a CPU profile; empty: none
}

const (
	// startTimeout is how long a cluster may take to initialize its state machines and to elect a leader.
	startTimeout = time.Minute
	// proposeTimeout bounds one proposal.
	proposeTimeout = 30 * time.Second
	// snapshotTimeout limits the wait for the members' snapshots, counted from when the last one should start.
	snapshotTimeout = 2 * time.Minute
)

// spawn runs the measurement in a child process and returns the result. It removes the
// child's files afterwards.
func (s cellSpec) spawn(ctx context.Context) (measure.Window, error) {
	dir, err := os.MkdirTemp(s.Dir, "cell-")
	if err != nil {
		return measure.Window{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s.Dir = dir
	spec, err := json.Marshal(s)
	if err != nil {
		return measure.Window{}, err
	}
	exe, err := os.Executable()
	if err != nil {
		return measure.Window{}, fmt.Errorf("find own program: %w", err)
	}
	limit := startTimeout + s.WarmUp + s.Duration + proposeTimeout
	if s.PerSecond > 0 {
		limit += snapshotTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var out, errs bytes.Buffer
	child := exec.CommandContext(ctx, exe, "-cell", string(spec))
	child.Stdout, child.Stderr = &out, &errs
	if err := child.Run(); err != nil {
		return measure.Window{}, fmt.Errorf("%w: %s", err, firstLines(errs.String(), 3))
	}
	var w measure.Window
	if err := json.Unmarshal(out.Bytes(), &w); err != nil {
		return measure.Window{}, fmt.Errorf("read the cell's result: %w", err)
	}
	return w, nil
}

// run performs the measurement in this process.
func (s cellSpec) run(ctx context.Context) (_ measure.Window, err error) {
	system, err := systemNamed(s.System)
	if err != nil {
		return measure.Window{}, err
	}
	startCtx, cancel := context.WithTimeout(ctx, startTimeout)
	c, err := system.start(startCtx, s.options)
	cancel()
	if err != nil {
		return measure.Window{}, fmt.Errorf("start %s: %w", s.System, err)
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if s.Profile != "" {
		f, err := os.Create(s.Profile)
		if err != nil {
			return measure.Window{}, err
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return measure.Window{}, err
		}
		defer pprof.StopCPUProfile()
	}
	load := s.measureThroughput
	if s.PerSecond > 0 {
		load = s.measureSnapshots
	}
	command := randomBytes(s.CommandBytes)
	propose := func(ctx context.Context, _, _ int) error { return c.Propose(ctx, command) }
	if s.PerCall > 0 {
		commands := slices.Repeat([][]byte{command}, s.PerCall)
		propose = func(ctx context.Context, _, _ int) error { return c.ProposeAll(ctx, commands) }
	}
	w, err := load(ctx, c, propose)
	if err != nil {
		return measure.Window{}, err
	}
	if applied := c.Applied(); applied < uint64(w.Ops) {
		return measure.Window{}, fmt.Errorf("%s acknowledged %d commands and applied %d", s.System, w.Ops, applied)
	}
	return w, nil
}

func firstLines(s string, n int) string {
	lines := strings.SplitN(strings.TrimSpace(s), "\n", n+1)
	return strings.Join(lines[:min(n, len(lines))], " | ")
}
