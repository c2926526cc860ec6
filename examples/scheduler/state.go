package main

import (
	"errors"
	"maps"
	"slices"

	"github.com/musterhq/muster/typed"
)

// State is what the nodes replicate.
type State struct {
	Tasks   map[uint64]Task
	Pending map[uint64]bool // the tasks without a node
	Nodes   map[string]int  // the nodes that can run tasks, with the number of their tasks
}

// Task is something that one node should run.
type Task struct {
	ID    uint64 `json:"id"`
	Image string `json:"image"`
	Node  string `json:"node,omitzero"` // empty if the task waits for a node, or was removed
}

// Command is a change of the State.
type Command struct {
	Op     string // add, remove, assign, move, node-up or node-down
	Task   Task   `json:",omitzero"` // the other fields that Op needs
	Assign []Task `json:",omitzero"` // the ID and the Node of each task that the leader assigns
}

// MinVersion returns the version of the program that c needs. Version 2 has added "move".
func (c Command) MinVersion() int { return map[string]int{"move": 2}[c.Op] }

var (
	errNoTask = errors.New("no such task")
	errNoNode = errors.New("no such node is up")
)

// Apply applies a command, and returns the tasks that it has changed. Every node calls it with the same commands in
// the same order.
func (s *State) Apply(c Command, info typed.Info) (changed []Task, err error) {
	task, exists := s.Tasks[c.Task.ID]
	switch node := c.Task.Node; c.Op {
	case "add":
		changed = append(changed, s.place(Task{ID: info.Seq, Image: c.Task.Image}, ""))
	case "remove":
		if !exists {
			return nil, errNoTask
		}
		changed = append(changed, s.place(task, ""))
		delete(s.Tasks, task.ID)
		delete(s.Pending, task.ID)
	case "move":
		if !exists {
			return nil, errNoTask
		} else if !s.isUp(node) {
			return nil, errNoNode
		}
		changed = append(changed, s.place(task, node))
	case "assign":
		for _, a := range c.Assign {
			if s.Pending[a.ID] && s.isUp(a.Node) { // the state may have changed since the leader read it
				changed = append(changed, s.place(s.Tasks[a.ID], a.Node))
			}
		}
	case "node-up":
		if !s.isUp(node) {
			s.Nodes[node] = 0
		}
	case "node-down":
		for _, id := range slices.Sorted(maps.Keys(s.tasksOn(node))) { // the result must not depend on the order of a map
			changed = append(changed, s.place(s.Tasks[id], ""))
		}
		delete(s.Nodes, node)
	default:
		return nil, typed.ErrUnknownCommand
	}
	return changed, nil
}

// place stores a task with a new node, which may be empty, and returns the task.
func (s *State) place(task Task, node string) Task {
	if task.Node != "" {
		s.Nodes[task.Node]--
	}
	if task.Node = node; node == "" {
		s.Pending[task.ID] = true
	} else {
		s.Nodes[node]++
		delete(s.Pending, task.ID)
	}
	s.Tasks[task.ID] = task
	return task
}

func (s *State) isUp(node string) bool {
	_, ok := s.Nodes[node]
	return ok
}

// tasksOn returns a copy of the tasks of a node.
func (s *State) tasksOn(node string) map[uint64]Task {
	tasks := map[uint64]Task{}
	for id, task := range s.Tasks {
		if task.Node == node {
			tasks[id] = task
		}
	}
	return tasks
}

// Clone lets a node write a snapshot while it applies further commands.
func (s *State) Clone() *State {
	return &State{maps.Clone(s.Tasks), maps.Clone(s.Pending), maps.Clone(s.Nodes)}
}
