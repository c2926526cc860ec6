package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"
)

// Each system founds a cluster, applies what it acknowledges, and takes a snapshot on every
// member within the measurement. Without that check, the suite could measure no snapshot at all.
func TestEveryMemberTakesASnapshot(t *testing.T) {
	for name := range systems {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := settings{bytes: 128, stateMiB: 1, rate: 200, snapshotsWithin: 300 * time.Millisecond}
			cell := s.snapshotsSuite().cells[0]
			cell.System, cell.Dir, cell.StateBytes = name, t.TempDir(), 1<<15
			w, err := cell.run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if w.Ops < cell.SnapshotEvery || len(w.Snapshots) != members || slices.Min(w.Snapshots) < 1 {
				t.Errorf("got %d commands and the snapshots %v, want %d and one of each member", w.Ops, w.Snapshots, cell.SnapshotEvery)
			}
		})
	}
}

// The suite throughput relies on each library to take snapshots without a request.
func TestSnapshotsAreAutomatic(t *testing.T) {
	for _, name := range []string{"hashicorp-tuned", "dragonboat-tan", "muster"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			opt := options{Dir: t.TempDir(), StateBytes: 1 << 16, CommandBytes: 128, SnapshotEvery: 50}
			c, err := systems[name].start(ctx, opt)
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			for slices.Min(c.Saved()) == 0 {
				if err := c.Propose(ctx, randomBytes(opt.CommandBytes)); ctx.Err() != nil {
					t.Fatalf("the members have saved their states %v times: %v", c.Saved(), err)
				}
			}
		})
	}
}

// Each system has applied all commands of a call when it returns, even more than its queues hold.
func TestProposeAllWaitsForAllCommands(t *testing.T) {
	for _, name := range []string{"hashicorp-tuned", "dragonboat-tan", "muster", "typed"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			c, err := systems[name].start(ctx, options{Dir: t.TempDir(), StateBytes: 1 << 16, CommandBytes: 8, SnapshotEvery: 1 << 20})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			const n = 10_000
			if err := c.ProposeAll(ctx, slices.Repeat([][]byte{randomBytes(8)}, n)); err != nil || c.Applied() != n {
				t.Errorf("got %v and %d applied commands, want %d", err, c.Applied(), n)
			}
		})
	}
}

func TestWrongFlagsAreRefused(t *testing.T) {
	for args, want := range map[string]string{
		"-systems muster,paxos": `unknown system "paxos": choose from dragonboat-pebble, `,
		"-only reads":           `unknown suite "reads"`,
		"-clients 1,0":          `"0" is not a positive number`,
		"-rate 0":               "must be positive",
		"snapshots":             `unexpected argument "snapshots"`,
	} {
		if _, err := parse(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", args, err, want)
		}
	}
}
