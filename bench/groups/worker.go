package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/sharedport"
	"github.com/musterhq/muster/statemachine"
)

// workerEnv is the environment variable that makes this program a worker. Its value is the worker's directory.
const workerEnv = "BENCH_GROUPS_WORKER"

const commandBytes = 128

// step is what a request asks a worker to do.
type step string

const (
	stepForm     step = "form"     // start the nodes, and wait until they are ready
	stepIdle     step = "idle"     // do nothing
	stepWrite    step = "write"    // write to the groups that this process leads
	stepLeaders  step = "leaders"  // wait until all groups have a leader
	stepFailOver step = "failover" // wait until all groups have a leader outside the killed process
)

// request is sent to a worker's standard input, in JSON.
type request struct {
	Step     step
	Duration time.Duration // of stepIdle and stepWrite; the timeout of other steps
	Size     size          // for stepForm
	Seeds    []string      // for stepForm
	Starts   int           // for stepForm: how many groups form at once
	Writers  int           // for stepWrite, per group
	Killed   string        // for stepFailOver: the peer address of that process
	Profile  string        // prefix of the paths of profiles; empty: none
}

// response describes a worker at the end of a step.
type response struct {
	Err        string
	Cores      float64 // CPU time divided by the duration of the step
	Elections  int64   // sum of the increases of all terms during the step
	RSS        int64   // bytes more than before the first node was started
	Goroutines int64
	Files      int64 // open file descriptors
	Leads      int   // groups that this process leads
	Writes     measure.Window
}

// worker is a process that runs one node of each group.
type worker struct {
	dir      string
	port     *sharedport.Port
	nodes    []*muster.Node
	emptyRSS int64
}

// serveIfWorker runs this process as a worker if it was started as one, and otherwise returns. A worker prints its peer
// address, and then responds to requests until its standard input ends.
func serveIfWorker() {
	dir := os.Getenv(workerEnv)
	if dir == "" {
		return
	}
	if err := serve(dir); !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, "bench-groups: worker:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serve(dir string) error {
	port, err := sharedport.Listen("127.0.0.1:0")
	if err != nil {
		return err
	}
	empty, err := measure.Self()
	if err != nil {
		return err
	}
	w := &worker{dir: dir, port: port, emptyRSS: empty.RSS}
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for err = out.Encode(port.Addr()); err == nil; {
		var req request
		if err = in.Decode(&req); err != nil {
			break
		}
		var resp response
		if err := withProfiles(req.Profile, func() error { return w.handle(req, &resp) }); err != nil {
			resp.Err = err.Error()
		}
		err = out.Encode(resp)
	}
	return err
}

func (w *worker) handle(req request, resp *response) error {
	ctx, cancel := context.WithTimeout(context.Background(), req.Duration)
	defer cancel()
	terms, began := w.terms(), time.Now()
	before, err := measure.Self()
	if err != nil {
		return err
	}
	switch req.Step {
	case stepForm:
		err = w.form(ctx, req)
	case stepIdle:
		<-ctx.Done()
	case stepWrite:
		resp.Writes, err = w.write(req)
	case stepLeaders, stepFailOver:
		err = w.waitForLeaders(ctx, req.Killed)
	}
	if err != nil {
		return err
	}
	after, err := measure.Self()
	files, _ := os.ReadDir("/dev/fd") // 0 on a system without it
	resp.Cores = float64(after.CPU-before.CPU) / float64(time.Since(began))
	resp.RSS, resp.Elections = after.RSS-w.emptyRSS, w.terms()-terms
	resp.Goroutines, resp.Files, resp.Leads = int64(runtime.NumGoroutine()), int64(len(files)), len(w.leaders())
	return err
}

// form starts the nodes and waits until they are ready. All processes start the groups in the same order, so
// they form the same ones at the same time.
func (w *worker) form(ctx context.Context, req request) error {
	w.nodes = make([]*muster.Node, req.Size.Groups)
	errs, slots := make(chan error, len(w.nodes)), make(chan struct{}, req.Starts)
	for i := range w.nodes {
		slots <- struct{}{}
		go func() {
			group := fmt.Sprint("g", i)
			n, err := muster.Start(ctx, w.port.Config(group, muster.Config{
				Name:              filepath.Base(w.dir),
				DataDir:           filepath.Join(w.dir, group),
				Seeds:             req.Seeds,
				HeartbeatInterval: req.Size.Heartbeat,
			}), statemachine.InMemory(new(counter)))
			if err == nil {
				w.nodes[i], err = n, n.Ready(ctx)
			}
			errs <- err
			<-slots
		}()
	}
	var failed []error
	for range w.nodes {
		if err := <-errs; err != nil {
			failed = append(failed, err)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("%d nodes failed, such as: %w", len(failed), failed[0])
	}
	return nil
}

func (w *worker) write(req request) (measure.Window, error) {
	leaders, command := w.leaders(), make([]byte, commandBytes)
	plan := measure.Plan{Workers: len(leaders) * req.Writers, WarmUp: req.Duration / 5, Duration: req.Duration, Timeout: 5 * time.Second}
	return measure.Run(context.Background(), plan, func(ctx context.Context, writer, _ int) error {
		_, err := leaders[writer%len(leaders)].Propose(ctx, command)
		return err
	}, measure.Self)
}

// waitForLeaders waits until every node has a leader whose address is not that of the killed process.
func (w *worker) waitForLeaders(ctx context.Context, killed string) error {
	hasLeader := func(n *muster.Node) bool {
		s := n.Status()
		leader, ok := s.Member(s.Leader)
		return ok && leader.PeerAddr != killed
	}
	for _, n := range w.nodes {
		for !hasLeader(n) {
			if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
				return fmt.Errorf("%d groups have no leader: %w", len(slices.DeleteFunc(slices.Clone(w.nodes), hasLeader)), err)
			}
		}
	}
	return nil
}

// leaders returns the nodes that lead their group.
func (w *worker) leaders() []*muster.Node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *muster.Node) bool {
		s := n.Status()
		return s.Leader != s.Self.ID
	})
}

// terms returns the sum of the terms of all nodes.
func (w *worker) terms() (total int64) {
	for _, n := range w.nodes {
		total += int64(n.Status().Term)
	}
	return total
}

// withProfiles runs work, and writes profiles to prefix.cpu and prefix.heap. An empty prefix disables profiling.
func withProfiles(prefix string, work func() error) error {
	if prefix == "" {
		return work()
	}
	cpu, err := os.Create(prefix + ".cpu")
	if err != nil {
		return err
	}
	if err = pprof.StartCPUProfile(cpu); err == nil {
		err = work()
		pprof.StopCPUProfile()
	}
	if err := errors.Join(err, cpu.Close()); err != nil {
		return err
	}
	heap, err := os.Create(prefix + ".heap")
	if err != nil {
		return err
	}
	runtime.GC() // the profile is as of the last collection
	return errors.Join(pprof.WriteHeapProfile(heap), heap.Close())
}

// counter is a state machine that counts commands.
type counter struct{ n uint64 }

func (c *counter) Apply([]byte) statemachine.Result { c.n++; return nil }
func (c *counter) Save(w io.Writer) error           { return binary.Write(w, binary.BigEndian, c.n) }
func (c *counter) Load(r io.Reader) error           { return binary.Read(r, binary.BigEndian, &c.n) }
