package servertest

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server"
)

// ErrKilled is returned by [Host.Start] if the process was killed while it started.
var ErrKilled = errors.New("the process was killed")

// Host is a machine with a disk, on which one server runs at a time. Its methods may be called concurrently.
type Host struct {
	Name string
	// Config configures the host's server. Start overrides Node.Network and Fatal, and sets Node.Logger if it is nil.
	Config server.Config
	// OnLogSync, if not nil, is called after each sync of the Raft log with the bytes that were written since
	// the previous one. Set it before the first start.
	OnLogSync func(written []byte)
	// CantDial makes all outgoing connections of the host fail, as a firewall would. Set it before the first start.
	CantDial bool
	// AsTCP applies the rules for unauthenticated ports to the host's addresses. Set it before the first start.
	AsTCP bool
	// SmallBuffers lowers the store's limits on changes in memory. A request that changes a hundred keys then has the
	// effects of one that changes 60,000: it is written in several batches, and watches fall behind.
	SmallBuffers bool

	c *Cluster

	applyDelay, syncDelay, latency, clockOffset atomic.Int64 // durations
	descriptorLimit                             atomic.Int64
	bytesPerSecond, logBytesPerSecond           atomic.Int64
	diskHook                                    atomic.Pointer[func(crashfs.Op) error]
	commandHook                                 atomic.Pointer[func([]byte) []byte]

	mu      sync.Mutex
	disk    *crashfs.FS
	process *process // nil if none runs
	err     error
}

// PeerAddr returns the default address of the host's peer port.
func (h *Host) PeerAddr() string { return h.Name + ":2380" }

// ClientAddr returns the default address of the host's client port.
func (h *Host) ClientAddr() string { return h.Name + ":2379" }

// Start starts a process with a server, unless one runs. It returns the error of [server.Start]. As
// `muster serve` does, the process starts the server again when that is needed to repair its data.
func (h *Host) Start() error {
	p := h.launch()
	select {
	case <-p.started:
		return nil
	case <-p.ctx.Done():
		return cmp.Or(h.Err(), ErrKilled)
	}
}

// Launch is like Start, but returns at once.
func (h *Host) Launch() { h.launch() }

func (h *Host) launch() *process {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.process == nil {
		h.process, h.err = newProcess(h), nil
		h.c.Net.Up(h.Name)
		h.c.processes.Go(h.process.run)
	}
	return h.process
}

// Server returns the running server. It returns nil if no process runs, and while the process starts.
func (h *Host) Server() *server.Server {
	if p := h.current(); p != nil {
		return p.server.Load()
	}
	return nil
}

// HasProcess reports whether the host's server process is running or starting.
func (h *Host) HasProcess() bool { return h.current() != nil }

func (h *Host) current() *process {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.process
}

// Err returns the last process's error if that process exited on its own. Starting a new process or replacing the disk
// resets the error to nil.
func (h *Host) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// Stop stops the server as SIGTERM does, and kills it if that takes more than ten seconds.
func (h *Host) Stop() {
	p := h.current()
	if p == nil {
		return
	}
	if s := p.server.Load(); s != nil {
		h.c.processes.Go(func() {
			ctx, cancel := context.WithTimeout(p.ctx, 5*time.Second)
			defer cancel()
			_ = s.Stop(ctx) // the process reports how it has ended
		})
		select {
		case <-p.ctx.Done():
		case <-time.After(10 * time.Second):
		}
	}
	h.end(p, nil)
}

// Kill ends the process as SIGKILL does. Its writes that are not synced stay in the machine's cache.
func (h *Host) Kill() { h.end(h.current(), nil) }

// KillAndWait is like Kill, but returns only when the goroutines of the process have ended.
func (h *Host) KillAndWait() {
	if p := h.current(); p != nil {
		h.end(p, nil)
		<-p.done
	}
}

// PowerOff simulates a power failure, which kills any running process. mode decides which unsynced writes survive.
func (h *Host) PowerOff(mode crashfs.Mode) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endLocked(nil)
	h.disk = h.disk.Crash(mode, rand.Uint64())
	h.c.Logf("%s has lost power; unsynced writes that remain: %v", h.Name, mode)
}

// end terminates p if it is still running. A non-nil err means that p exited on its own.
func (h *Host) end(p *process, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p == nil || p != h.process {
		return
	}
	h.endLocked(err)
	h.disk = h.disk.Kill()
	if err != nil {
		h.c.Logf("%s has exited: %v", h.Name, err)
	} else {
		h.c.Logf("%s has stopped", h.Name)
	}
}

// endLocked simulates the end of the running process by cutting it off from the network. Its goroutines still write
// to the disk while they shut down, so the caller must then replace h.disk by a copy. Because the copy is made after
// the cut, it contains every write that the process has acknowledged.
func (h *Host) endLocked(err error) {
	if p := h.process; p != nil {
		h.process, h.err = nil, err
		p.disconnect()
	}
}

// Disk returns the current disk of the host. It is replaced by a copy whenever a process ends.
func (h *Host) Disk() *crashfs.FS {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.disk
}

// ReplaceDisk kills the process, and gives the host another disk: an empty one, or an older copy.
func (h *Host) ReplaceDisk(disk *crashfs.FS) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endLocked(nil)
	h.disk, h.err = disk, nil
}

// Rejoin kills the process, gives the host an empty disk, and configures it to join through the other hosts.
func (h *Host) Rejoin() {
	h.ReplaceDisk(crashfs.NewTimed())
	node := &h.Config.Node
	node.JoinOnly, node.Single, node.Expect, node.Seeds = true, false, 0, peerAddrs(h.c.Hosts())
}

// SetCapacity sets the size of the current disk and of its later copies. 0 means no limit.
func (h *Host) SetCapacity(bytes, inodes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.disk.SetCapacity(crashfs.Capacity{Bytes: bytes, Inodes: inodes, Exempt: alwaysFits})
}

// SetDiskHook sets a hook that runs before each change to the disk, and stays set across restarts. The hook may call
// Kill and PowerOff, but must not sleep. See [crashfs.FS.SetHook]. nil removes the hook.
func (h *Host) SetDiskHook(hook func(crashfs.Op) error) { h.diskHook.Store(&hook) }

// SetCommandHook sets a function that rewrites each command before this host applies it, so that a test can make the
// host's data diverge. The hook must not modify its argument.
func (h *Host) SetCommandHook(hook func(command []byte) []byte) { h.commandHook.Store(&hook) }

// SetApplyDelay delays the store's Apply by d for each non-empty batch of commands, including a batch that is already
// waiting.
func (h *Host) SetApplyDelay(d time.Duration) { h.applyDelay.Store(int64(d)) }

// SetSyncDelay makes each sync of the Raft log take between d/2 and d.
func (h *Host) SetSyncDelay(d time.Duration) { h.syncDelay.Store(int64(d)) }

// SetLogBandwidth limits the speed at which the Raft log is written. 0 removes the limit.
func (h *Host) SetLogBandwidth(bytesPerSecond int64) { h.logBytesPerSecond.Store(bytesPerSecond) }

// SetLatency delays all bytes that the host receives by d.
func (h *Host) SetLatency(d time.Duration) { h.latency.Store(int64(d)) }

// SetBandwidth limits the rate at which each connection of the host receives. 0 means no limit.
func (h *Host) SetBandwidth(bytesPerSecond int64) { h.bytesPerSecond.Store(bytesPerSecond) }

// SetDescriptorLimit limits the file descriptors of the processes that start from now on. Only connections
// that the server accepts count. By default there is no limit.
func (h *Host) SetDescriptorLimit(n int) { h.descriptorLimit.Store(int64(n)) }

// SetClockOffset sets the host's wall clock ahead by d. Durations are not affected.
func (h *Host) SetClockOffset(d time.Duration) { h.clockOffset.Store(int64(d)) }
