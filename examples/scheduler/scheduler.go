package main

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/typed"
)

// scheduler is the service on one node.
type scheduler struct {
	*typed.Replica[State, Command, []Task]
	name    string
	machine machine
	grace   time.Duration
	log     *slog.Logger
	silent  chan struct{} // wakes watchNodes
}

func newScheduler(name string, m machine, grace time.Duration, log *slog.Logger) *scheduler {
	return &scheduler{name: name, machine: m, grace: grace, log: log, silent: make(chan struct{}, 1)}
}

// run does the work of a node until ctx ends or the node stops.
func (s *scheduler) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	var loops sync.WaitGroup
	loops.Go(func() { s.register(ctx) })
	loops.Go(func() { s.runTasks(ctx) })
	loops.Go(func() { _ = s.Node().Lead(ctx, s.watchNodes) })
	_ = s.Node().Lead(ctx, s.assign) // the caller asks the node why it has stopped
	cancel()
	loops.Wait()
}

// submit submits a command of a background loop. These commands don't enlarge the state, and must work when the disks
// are nearly full. Submit retries after temporary errors.
func (s *scheduler) submit(ctx context.Context, c Command) {
	if _, err := s.Submit(muster.WithReserve(ctx), c); err != nil && ctx.Err() == nil {
		s.log.Warn("a command has failed", "op", c.Op, "err", err)
		pause(ctx, time.Second, nil)
	}
}

// register asks for tasks: when this node is new, and when it is back after the leader has taken its tasks.
func (s *scheduler) register(ctx context.Context) {
	for s.Wait(ctx, func(state *State) bool { return !state.isUp(s.name) }) == nil {
		s.submit(ctx, Command{Op: "node-up", Task: Task{Node: s.name}})
	}
}

// assign gives the pending tasks to nodes while this node leads. Commands that are submitted with ctx are applied in
// this term or never, so a deposed leader assigns nothing.
func (s *scheduler) assign(ctx context.Context, _ uint64) {
	var tasks []Task
	for s.Wait(ctx, func(state *State) bool { tasks = plan(state); return len(tasks) > 0 }) == nil {
		s.submit(ctx, Command{Op: "assign", Assign: tasks})
	}
}

// plan chooses the node with the fewest tasks for up to 1000 pending tasks. It need not be deterministic, because only
// the leader calls it.
func plan(state *State) (tasks []Task) {
	if len(state.Pending) == 0 || len(state.Nodes) == 0 {
		return nil
	}
	load := maps.Clone(state.Nodes)
	nodes := slices.Collect(maps.Keys(load))
	for id := range state.Pending {
		node := slices.MinFunc(nodes, func(a, b string) int { return load[a] - load[b] })
		load[node]++
		if tasks = append(tasks, Task{ID: id, Node: node}); len(tasks) == 1000 {
			break
		}
	}
	return tasks
}

// onEvent is the node's Config.OnEvent.
func (s *scheduler) onEvent(e event.Event) {
	switch e.(type) {
	case event.MemberSilent, event.MemberRemoved:
		select {
		case s.silent <- struct{}{}:
		default:
		}
	}
}

// watchNodes takes the tasks from the nodes that have been silent for too long, while this node leads.
func (s *scheduler) watchNodes(ctx context.Context, _ uint64) {
	for began := time.Now(); ctx.Err() == nil; {
		var nodes []string
		s.ReadStale(func(state *State) { nodes = slices.Collect(maps.Keys(state.Nodes)) })
		next := s.grace
		for _, node := range nodes {
			if left := s.grace - silence(s.Node().Status(), node, began); left > 0 {
				next = min(next, left)
			} else {
				s.submit(ctx, Command{Op: "node-down", Task: Task{Node: node}})
			}
		}
		pause(ctx, next, s.silent)
	}
}

// silence returns how long the leader has not heard from a node. A node that has lost its data directory is two
// members for a while. After a restore, a node is no member until it has joined again.
func silence(status *cluster.Status, node string, termBegan time.Time) time.Duration {
	shortest := time.Since(termBegan)
	for _, m := range status.Members {
		if m.Name == node {
			shortest = min(shortest, time.Duration(m.Inactive)*time.Millisecond)
		}
	}
	return shortest
}

// pause returns after d, or when ctx ends or wake has a value.
func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
}
