package servertest

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/statemachine"
)

// flushBytes is small, so that Pebble flushes and compacts with the little data of a test.
const flushBytes = 256 << 10

// process simulates one run of the server program on a host. Goroutines can't be killed, so killing a process cuts it
// off from the network, the shared disk and the test's log instead. Its server then shuts down normally, on a disk
// that the host no longer uses.
type process struct {
	host    *Host
	config  server.Config
	disk    *crashfs.FS
	ctx     context.Context // ends with the process
	cancel  context.CancelFunc
	started chan struct{} // closed when the first server runs
	done    chan struct{} // closed when run has returned
	server  atomic.Pointer[server.Server]

	mu        sync.Mutex
	listeners []net.Listener
}

// newProcess returns a process that isn't running yet. The caller holds h.mu.
func newProcess(h *Host) *process {
	p := &process{host: h, config: h.Config, disk: h.disk, started: make(chan struct{}), done: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.config.Node.Network = p
	p.config.Node.Logger = cmp.Or(p.config.Node.Logger, h.c.logger(p).With("host", h.Name))
	p.config.Fatal = func(err error) { panic(err) }
	p.disk.SetHook(func(op crashfs.Op) error {
		if hook := h.diskHook.Load(); hook != nil && *hook != nil && !p.ended() {
			return (*hook)(op)
		}
		return nil
	})
	return p
}

func (p *process) ended() bool { return p.ctx.Err() != nil }

// run runs servers until the process ends.
func (p *process) run() {
	defer close(p.done)
	started := sync.OnceFunc(func() { close(p.started) })
	for {
		s, err := server.Start(p.ctx, p.serverConfig())
		if err == nil {
			p.server.Store(s)
			started()
			select {
			case <-s.Done():
			case <-p.ctx.Done():
				p.host.current()                       // waits until the host has taken its image of the disk
				p.disk.SetCapacity(crashfs.Capacity{}) // Close could wait for space
				_ = s.Close()                          // nobody sees the result
			}
			p.server.Store(nil)
			err = s.Err()
		}
		if p.ended() || !errors.Is(err, muster.ErrNeedsRepair) {
			p.host.end(p, err)
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// serverConfig returns the configuration of a server that uses the disk, network and clock of this process.
func (p *process) serverConfig() server.Config {
	cfg := p.config
	d := private.Options(&cfg.Node)
	d.FS = mounts{p}
	d.Clock = func() time.Time { return time.Now().Add(time.Duration(p.host.clockOffset.Load())) }
	if limit := int(p.host.descriptorLimit.Load()); limit > 0 {
		d.Descriptors = descriptors.New(func() int { return limit })
	}
	if p.host.c.real {
		d.ClientNetwork = realNetwork{p: p}
		return cfg
	}
	d.ClientNetwork, d.FlushBytes = p, flushBytes
	d.WrapStore = func(store statemachine.Machine) statemachine.Machine {
		if p.host.SmallBuffers {
			store.(*kv.Store).ShrinkBuffers()
		}
		return slowStore{store.(*kv.Store), p}
	}
	return cfg
}

// Context returns a context for a command that runs on the host while its server is stopped, such as a
// restore. The context carries the host's disks.
func (h *Host) Context() context.Context {
	h.mu.Lock()
	defer h.mu.Unlock()
	return fsys.NewContext(context.Background(), mounts{&process{host: h, disk: h.disk, ctx: context.Background()}})
}

// disconnect cuts the simulated process off from the network, the shared disk and the test's log.
func (p *process) disconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.host.c.Net.Down(p.host.Name)
	p.cancel()
	for _, l := range p.listeners {
		l.Close()
	}
}

// Write writes a log line, unless the process has ended.
func (p *process) Write(line []byte) (int, error) {
	if p.ended() {
		return len(line), nil
	}
	return p.host.c.Log.Write(line)
}

// sleep waits for the time d, or until the process ends.
func (p *process) sleep(d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-p.ctx.Done():
		}
	}
}

// slowStore is a store whose Apply is slowed down by the delay set with [Host.SetApplyDelay].
type slowStore struct {
	*kv.Store
	p *process
}

func (s slowStore) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	for began := time.Now(); len(entries) > 0 && !s.p.ended(); {
		left := time.Duration(s.p.host.applyDelay.Load()) - time.Since(began)
		if left <= 0 {
			break
		}
		s.p.sleep(min(left, 100*time.Millisecond))
	}
	if hook := s.p.host.commandHook.Load(); hook != nil {
		entries = slices.Clone(entries)
		for i := range entries {
			entries[i].Command = (*hook)(entries[i].Command)
		}
	}
	return s.Store.Apply(through, entries)
}
