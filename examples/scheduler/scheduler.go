package main

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/typed" // glue
)

// State is what the members replicate.
type State struct {
	Jobs    map[uint64]Job
	Queue   []uint64          // the waiting jobs, oldest first
	Workers map[string]uint64 // the job that each worker runs; 0: idle
}

// Job is a unit of work for a worker. The commands "add" and "cancel" return the affected Job.
type Job struct {
	ID       uint64
	Task     string
	Status   string    // waiting, running, done or canceled
	Worker   string    `json:",omitzero"`
	Term     uint64    `json:",omitzero"` // of the leader that assigned it, for a worker to fence its writes
	Deadline time.Time `json:",omitzero"` // after which it is taken from its worker
}

// Command is a change of the State.
type Command struct {
	Op  string // add, cancel, ready or assign
	Job Job    `json:",omitzero"`
	// Assign holds the ID, Worker and Term of each job that the leader assigns.
	Assign []Job `json:",omitzero"`
}

const jobTimeout = 30 * time.Second

var errNotWaiting = errors.New("no such job is waiting")

// Apply applies a command. Every member calls it with the same commands in the same order.
func (s *State) Apply(c Command, info typed.Info) (Job, error) { // glue
	switch c.Op {
	case "add":
		c.Job.ID, c.Job.Status = info.Seq, "waiting"
		s.Jobs[c.Job.ID], s.Queue = c.Job, append(s.Queue, c.Job.ID)
	case "cancel":
		if !s.dequeue(c.Job.ID) {
			return Job{}, errNotWaiting
		}
		s.setStatus(c.Job.ID, "canceled")
	case "ready": // a worker is new, or has finished a job
		if running := s.Workers[c.Job.Worker]; running == 0 || running == c.Job.ID {
			s.Workers[c.Job.Worker] = 0
			s.setStatus(running, "done")
		}
	case "assign":
		for _, worker := range s.overdue(info.Time) {
			s.Queue = append(s.Queue, s.Workers[worker])
			s.setStatus(s.Workers[worker], "waiting")
			delete(s.Workers, worker)
		}
		for _, job := range c.Assign { // the state may have changed since the leader read it
			if running, known := s.Workers[job.Worker]; known && running == 0 && s.dequeue(job.ID) {
				job.Task, job.Status, job.Deadline = s.Jobs[job.ID].Task, "running", info.Time.Add(jobTimeout)
				s.Jobs[job.ID], s.Workers[job.Worker] = job, job.ID
			}
		}
	default:
		return Job{}, typed.ErrUnknownCommand // glue
	}
	return s.Jobs[c.Job.ID], nil
}

// Topics returns the workers to which c may have assigned a job, so that only their waiting requests are woken.
func (s *State) Topics(c Command, _ Job) (workers []string) {
	for _, job := range c.Assign {
		workers = append(workers, job.Worker)
	}
	return workers
}

func (s *State) setStatus(id uint64, status string) {
	if job, ok := s.Jobs[id]; ok {
		job.Status = status
		s.Jobs[id] = job
	}
}

// dequeue removes a job from the queue, and reports whether it was there.
func (s *State) dequeue(id uint64) bool {
	i := slices.Index(s.Queue, id)
	if i >= 0 {
		s.Queue = slices.Delete(s.Queue, i, i+1)
	}
	return i >= 0
}

// overdue returns the workers whose jobs have timed out. They are sorted, because Apply must not
// depend on the order of a map.
func (s *State) overdue(now time.Time) (workers []string) {
	for worker, id := range s.Workers {
		if id != 0 && now.After(s.Jobs[id].Deadline) {
			workers = append(workers, worker)
		}
	}
	slices.Sort(workers)
	return workers
}

// plan gives the oldest jobs to the idle workers. Only the leader calls it, so it need not be deterministic.
func (s *State) plan(term uint64) (jobs []Job) {
	for worker, id := range s.Workers {
		if id == 0 && len(jobs) < len(s.Queue) {
			jobs = append(jobs, Job{ID: s.Queue[len(jobs)], Worker: worker, Term: term})
		}
	}
	return jobs
}

// Clone lets a member write a snapshot while it applies further commands.
func (s *State) Clone() *State {
	return &State{maps.Clone(s.Jobs), slices.Clone(s.Queue), maps.Clone(s.Workers)}
} // glue

// MinVersion returns the program version that c requires. The "cancel" command was added in version 2.
func (c Command) MinVersion() int { return map[string]int{"cancel": 2}[c.Op] } // glue

// scheduler is the service on one member.
type scheduler struct {
	*typed.Replica[State, Command, Job] // glue
}

// lead assigns jobs while this member is the leader. Commands that are submitted with ctx are applied in this term or
// never, so a deposed leader assigns nothing.
func (s scheduler) lead(ctx context.Context, term uint64) {
	for ctx.Err() == nil {
		assign := Command{Op: "assign"}
		needed := func(state *State) bool {
			assign.Assign = state.plan(term)
			return len(assign.Assign) > 0 || len(state.overdue(time.Now())) > 0
		}
		second, cancel := context.WithTimeout(ctx, time.Second) // jobs time out without a change of the state
		if s.Wait(second, needed) == nil {                      // glue
			_, _ = s.Submit(ctx, assign) // fails only when the term is over // glue
		}
		cancel()
	}
}

func (s scheduler) routes() *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("POST /jobs", handler(func(r *http.Request, _ uint64) (Job, error) {
		add := Command{Op: "add", Job: Job{Task: r.FormValue("task")}}
		return s.SubmitOnce(r.Context(), r.Header.Get("Idempotency-Key"), add) // glue
	}))
	mux.Handle("DELETE /jobs/{id}", handler(func(r *http.Request, id uint64) (Job, error) {
		return s.Submit(r.Context(), Command{Op: "cancel", Job: Job{ID: id}}) // glue
	}))
	mux.Handle("GET /jobs/{id}", handler(func(r *http.Request, id uint64) (job Job, err error) {
		err = s.Read(r.Context(), func(state *State) { job = state.Jobs[id] }) // glue
		return job, err
	}))
	// A worker reports the job that it has finished, or 0, and waits for the next one.
	mux.Handle("POST /workers/{name}/done/{id}", handler(func(r *http.Request, id uint64) (job Job, err error) {
		name := r.PathValue("name")
		if _, err = s.Submit(r.Context(), Command{Op: "ready", Job: Job{ID: id, Worker: name}}); err == nil { // glue
			_ = s.WaitFor(r.Context(), name, func(state *State) bool { job = state.Jobs[state.Workers[name]]; return job.ID != 0 }) // glue
		}
		return job, err
	}))
	return mux
}

// handler serves a request that returns a job. id is the job's ID in the path, or 0.
type handler func(r *http.Request, id uint64) (Job, error)

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
	defer cancel()
	id, _ := strconv.ParseUint(r.PathValue("id"), 10, 64) // no job has the ID 0
	switch job, err := h(r.WithContext(ctx), id); {
	case errors.Is(err, typed.ErrRejected), errors.Is(err, typed.ErrKeyReused): // glue
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil: // the client may repeat the request, with the same key and on any member
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	case job.ID == 0:
		http.Error(w, "no job", http.StatusNotFound)
	default:
		_ = json.NewEncoder(w).Encode(job) // fails only if the client has gone
	}
}
