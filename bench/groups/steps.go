package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

const processes = 3

// process is the parent's end of a worker process.
type process struct {
	cmd       *exec.Cmd
	requests  *json.Encoder
	responses *json.Decoder
	addr      string
}

// startProcess starts a worker, which is killed when ctx ends.
func startProcess(ctx context.Context, dir string) (*process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env, cmd.Stderr = append(os.Environ(), workerEnv+"="+dir), os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, requests: json.NewEncoder(in), responses: json.NewDecoder(out)}
	if err := p.responses.Decode(&p.addr); err != nil {
		p.kill()
		return nil, fmt.Errorf("read the address of a worker: %w", err)
	}
	return p, nil
}

func (p *process) call(req request) (resp response, err error) {
	if err = p.requests.Encode(req); err == nil {
		err = p.responses.Decode(&resp)
	}
	if err == nil && resp.Err != "" {
		err = errors.New(resp.Err)
	}
	return resp, err
}

func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// bench holds the state of one benchmark run, with a fixed number of groups.
type bench struct {
	settings
	size    size
	dir     string
	running []*process
	results column
}

// measureSize runs the benchmark at one size, in a subdirectory of dir. On failure it returns the results so far.
func measureSize(ctx context.Context, s settings, size size, dir string) (column, error) {
	b := &bench{settings: s, size: size, dir: filepath.Join(dir, "data")}
	b.results.add("groups", "%d", size.Groups)
	b.results.add("heartbeat interval", "%v", size.Heartbeat)
	defer func() {
		for _, p := range b.running { // all at once, so that none begins a failover
			_ = p.cmd.Process.Kill()
		}
		for _, p := range b.running {
			p.kill()
		}
		_ = os.RemoveAll(b.dir)
	}()
	for i := range processes {
		p, err := startProcess(ctx, filepath.Join(b.dir, fmt.Sprint("p", i)))
		if err != nil {
			return b.results, err
		}
		b.running = append(b.running, p)
	}
	for _, step := range []func(context.Context) error{b.form, b.idle, b.write, b.failOver} {
		if err := step(ctx); err != nil {
			return b.results, err
		}
	}
	return b.results, nil
}

// callAll sends a request to all running processes at once, and returns their responses or the first error.
func (b *bench) callAll(req request) ([]response, error) {
	responses, errs := make([]response, len(b.running)), make([]error, len(b.running))
	var wg sync.WaitGroup
	for i, p := range b.running {
		req := req
		if i == 0 && b.profile != "" {
			req.Profile = filepath.Join(b.profile, fmt.Sprintf("%d-%s", b.size.Groups, req.Step))
		}
		wg.Go(func() { responses[i], errs[i] = p.call(req) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return nil, fmt.Errorf("%s: %w", req.Step, err)
		}
	}
	return responses, nil
}

// sum returns the sum of one figure over all responses.
func sum(responses []response, figure func(response) int64) (total float64) {
	for _, r := range responses {
		total += float64(figure(r))
	}
	return total
}

// cores returns the total CPU usage of all processes during a step, in cores.
func cores(responses []response) (total float64) {
	for _, r := range responses {
		total += r.Cores
	}
	return total
}

func (b *bench) form(context.Context) error {
	// Choose how many nodes start concurrently. With a longer heartbeat interval, each starting node sends fewer
	// requests per second, so start proportionally more of them to keep the total rate the same.
	starts := max(1, int(time.Duration(b.starts)*b.size.Heartbeat/(100*time.Millisecond)))
	req := request{Step: stepForm, Size: b.size, Starts: starts, Duration: b.timeout}
	for _, p := range b.running {
		req.Seeds = append(req.Seeds, p.addr)
	}
	began := time.Now()
	if _, err := b.callAll(req); err != nil {
		return err
	}
	b.results.add("time until all members are ready", "%.1f s", time.Since(began).Seconds())
	return nil
}

func (b *bench) idle(ctx context.Context) error {
	if err := wait.Sleep(ctx, b.duration/5); err != nil { // the last connections are still being made
		return err
	}
	rs, err := b.callAll(request{Step: stepIdle, Duration: b.duration})
	if err != nil {
		return err
	}
	perMember := func(figure func(response) int64) float64 { return sum(rs, figure) / float64(processes*b.size.Groups) }
	b.results.add("idle: CPU of all processes", "%.2f cores", cores(rs))
	b.results.add("idle: CPU per member", "%.3f %%", 100*cores(rs)/float64(processes*b.size.Groups))
	b.results.add("idle: resident memory per member", "%.0f KiB", perMember(func(r response) int64 { return r.RSS })/1024)
	b.results.add("idle: goroutines per member", "%.1f", perMember(func(r response) int64 { return r.Goroutines }))
	b.results.add("idle: file descriptors per member", "%.1f", perMember(func(r response) int64 { return r.Files }))
	b.results.add("idle: size of files per member", "%.0f KiB", float64(fileBytes(b.dir))/float64(processes*b.size.Groups)/1024)
	b.results.add("idle: elections", "%.0f", perMember(func(r response) int64 { return r.Elections })*float64(b.size.Groups))
	return nil
}

func (b *bench) write(context.Context) error {
	rs, err := b.callAll(request{Step: stepWrite, Duration: b.duration, Writers: b.writers})
	if err != nil {
		return err
	}
	var perSecond, p99 float64
	for _, r := range rs {
		perSecond, p99 = perSecond+r.Writes.PerSecond, max(p99, r.Writes.P99)
	}
	b.results.add("writes: per second, all groups", "%.0f", perSecond)
	b.results.add("writes: CPU of all processes", "%.2f cores", cores(rs))
	b.results.add("writes: p99 of the slowest process", "%.0f ms", p99)
	b.results.add("writes: failed", "%.0f", sum(rs, func(r response) int64 { return int64(r.Writes.Errors) }))
	b.results.add("writes: elections", "%.0f", sum(rs, func(r response) int64 { return r.Elections })/processes)
	return nil
}

// failOver kills the process that leads the most groups.
func (b *bench) failOver(context.Context) error {
	rs, err := b.callAll(request{Step: stepLeaders, Duration: b.timeout})
	if err != nil {
		return err
	}
	most := 0
	for i, r := range rs {
		if r.Leads > rs[most].Leads {
			most = i
		}
	}
	victim := b.running[most]
	b.running = slices.Delete(b.running, most, most+1)
	b.results.add("kill: leaders in the killed process", "%d", rs[most].Leads)
	began := time.Now()
	victim.kill()
	if _, err := b.callAll(request{Step: stepFailOver, Duration: b.timeout, Killed: victim.addr}); err != nil {
		return err
	}
	b.results.add("kill: time until all groups have a leader", "%.2f s", time.Since(began).Seconds())
	return nil
}

// fileBytes returns the total size of the files below dir, without those that can't be read.
func fileBytes(dir string) (total int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			total += info.Size()
		}
		return nil
	})
	return total
}
