package main

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// cluster is a three-member cluster of the system under test. The members run in this process and use loopback TCP.
// Each has its own directory, and syncs every write before acknowledging it.
type cluster interface {
	// Propose returns nil once the leader has committed the command and its
	// state machine has applied it. It is called by many goroutines. ctx must have a deadline.
	Propose(ctx context.Context, command []byte) error
	// ProposeAll is like Propose for many commands, which one goroutine passes to the library's asynchronous or batched
	// call. It returns once it has the result of each.
	ProposeAll(ctx context.Context, commands [][]byte) error
	// Applied returns the highest number of commands that a member has applied.
	Applied() uint64
	// Saved returns how often each member has saved its state.
	Saved() []int
	// SnapshotFiles returns an fs.Glob pattern that matches the state file of every complete, synced snapshot. The
	// pattern is relative to a member's directory.
	SnapshotFiles() string
	// Close ends all members.
	Close() error
}

// snapshotRequester is a cluster whose members take snapshots on request.
type snapshotRequester interface {
	// RequestSnapshot returns when the member has taken a snapshot. ctx must have a deadline.
	RequestSnapshot(ctx context.Context, member int) error
}

// members is the size of each cluster.
const members = 3

// options are the settings that all systems share.
type options struct {
	Dir           string // an empty directory
	StateBytes    int64
	CommandBytes  int
	SnapshotEvery int // commands between two snapshots of a member, and commands kept in the log after one
	// RequestSnapshots turns off the automatic snapshots of a snapshotRequester.
	RequestSnapshots bool
}

func (o options) memberDir(i int) string { return filepath.Join(o.Dir, memberName(i)) }

func memberName(i int) string { return fmt.Sprintf("n%d", i+1) }

// system is a Raft library in one of the configurations that the benchmark compares.
type system struct {
	// start founds a cluster, and returns once it has a leader that takes commands.
	start func(context.Context, options) (cluster, error)
	peer  bool // whether it is another library than muster
}

// systems holds the Raft libraries and configurations that can be measured, by name.
var systems = map[string]system{
	"hashicorp":         {start: startHashicorpDefault, peer: true},
	"hashicorp-tuned":   {start: startHashicorpTuned, peer: true},
	"dragonboat-pebble": {start: startDragonboatPebble, peer: true},
	"dragonboat-tan":    {start: startDragonboatTan, peer: true},
	"muster":            {start: startMusterCapturing},
	"muster-no-capture": {start: startMusterNoCapture},
	"typed":             {start: startTypedDefault},
	"typed-binary":      {start: startTypedBinary},
}

func systemNamed(name string) (system, error) {
	if s, ok := systems[name]; ok {
		return s, nil
	}
	names := slices.Sorted(maps.Keys(systems))
	return system{}, fmt.Errorf("unknown system %q: choose from %s", name, strings.Join(names, ", "))
}

// waitForLeader returns the first member for which leads returns true.
func waitForLeader(ctx context.Context, leads func(member int) bool) (int, error) {
	for {
		for i := range members {
			if leads(i) {
				return i, nil
			}
		}
		if err := sleep(ctx, 10*time.Millisecond); err != nil {
			return 0, fmt.Errorf("wait for a leader: %w", err)
		}
	}
}

// sleep waits for d, or returns an error when ctx ends.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
