package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/typed"
)

func (s *scheduler) routes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("POST /tasks", handler(func(r *http.Request, _ uint64) ([]Task, error) {
		add := Command{Op: "add", Task: Task{Image: r.FormValue("image")}}
		return s.SubmitOnce(r.Context(), r.Header.Get("Idempotency-Key"), add)
	}))
	mux.Handle("GET /tasks", handler(func(r *http.Request, _ uint64) ([]Task, error) {
		tasks := []Task{}
		err := s.Read(r.Context(), func(state *State) { tasks = slices.AppendSeq(tasks, maps.Values(state.Tasks)) })
		slices.SortFunc(tasks, func(a, b Task) int { return cmp.Compare(a.ID, b.ID) })
		return tasks, err
	}))
	mux.Handle("PUT /tasks/{id}", handler(func(r *http.Request, id uint64) ([]Task, error) {
		return s.Submit(r.Context(), Command{Op: "move", Task: Task{ID: id, Node: r.FormValue("node")}})
	}))
	mux.Handle("DELETE /tasks/{id}", handler(func(r *http.Request, id uint64) ([]Task, error) {
		// Removing a task frees disk space, so it must work when other commands are refused.
		return s.Submit(muster.WithReserve(r.Context()), Command{Op: "remove", Task: Task{ID: id}})
	}))
	return mux
}

// handler serves a request that returns tasks. id is the task's ID in the path, or 0.
type handler func(r *http.Request, id uint64) ([]Task, error)

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
	defer cancel()
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	id, _ := strconv.ParseUint(r.PathValue("id"), 10, 64) // no task has the ID 0
	switch tasks, err := h(r.WithContext(ctx), id); {
	case errors.Is(err, errNoTask):
		http.Error(w, err.Error(), http.StatusNotFound)
	case errors.Is(err, typed.ErrRejected), errors.Is(err, typed.ErrKeyReused), errors.Is(err, muster.ErrRefused):
		http.Error(w, err.Error(), http.StatusConflict)
	case errors.Is(err, muster.ErrDiskFull):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case err != nil: // the client may repeat the request, with the same key and on any node
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		_ = json.NewEncoder(w).Encode(tasks) // fails only if the client has gone
	}
}
