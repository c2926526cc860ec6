package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// machine runs the tasks of one node.
type machine interface {
	List() (images map[uint64]string, err error)
	Start(Task) error
	Stop(id uint64) error
}

// runTasks makes this node's machine match the state, until ctx ends.
func (s *scheduler) runTasks(ctx context.Context) {
	for err := s.follow(ctx); ctx.Err() == nil; err = s.follow(ctx) {
		s.log.Warn("the machine may not match the state; trying again", "err", err)
		pause(ctx, time.Second, nil)
	}
}

// follow compares the machine with the whole state, and then with each change, until there is an error.
func (s *scheduler) follow(ctx context.Context) error {
	running, err := s.machine.List()
	if err != nil {
		return err
	}
	var wanted map[uint64]Task
	for change, err := range s.Changes(ctx, func(state *State) { wanted = state.tasksOn(s.name) }) {
		tasks := change.Result
		if change.Reloaded {
			for id := range running {
				if _, ok := wanted[id]; !ok {
					tasks = append(tasks, Task{ID: id})
				}
			}
			for _, task := range wanted {
				tasks = append(tasks, task)
			}
		}
		for _, task := range tasks {
			err = errors.Join(err, s.match(running, task))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// match starts or stops a task if necessary, and records that in running.
func (s *scheduler) match(running map[uint64]string, task Task) error {
	image, runs := running[task.ID]
	if runs && (task.Node != s.name || task.Image != image) { // after a restore, an ID may belong to another task
		if err := s.machine.Stop(task.ID); err != nil {
			return err
		}
		s.log.Info("stopped a task", "id", task.ID)
		delete(running, task.ID)
	}
	if _, runs = running[task.ID]; !runs && task.Node == s.name {
		if err := s.machine.Start(task); err != nil {
			return err
		}
		s.log.Info("started a task", "id", task.ID)
		running[task.ID] = task.Image
	}
	return nil
}

// taskFiles is a machine whose tasks are the files in a directory. Each has the task's ID as its name, and the image as
// its content. A real program would start virtual machines, containers or units of systemd.
type taskFiles string

func (dir taskFiles) path(id uint64) string {
	return filepath.Join(string(dir), strconv.FormatUint(id, 10))
}

func (dir taskFiles) List() (map[uint64]string, error) {
	files, err := os.ReadDir(string(dir))
	images := map[uint64]string{}
	for _, f := range files {
		if id, notTask := strconv.ParseUint(f.Name(), 10, 64); notTask == nil {
			image, readErr := os.ReadFile(dir.path(id))
			images[id], err = string(image), errors.Join(err, readErr)
		}
	}
	return images, err
}

func (dir taskFiles) Start(task Task) error {
	starting := filepath.Join(string(dir), "starting") // a crash must not leave a task with half of its image
	if err := os.WriteFile(starting, []byte(task.Image), 0o600); err != nil {
		return err
	}
	return os.Rename(starting, dir.path(task.ID))
}

func (dir taskFiles) Stop(id uint64) error {
	if err := os.Remove(dir.path(id)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
