package drill

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// member is a host whose server is started again when it has ended, as systemd would do.
type member struct {
	*servertest.Host
	run      *run
	leaving  atomic.Bool  // the operator wants to remove it
	watched  atomic.Int64 // the highest revision that a watch has got from it
	timeline timeline

	mu       sync.Mutex
	holds    int  // number of actions that keep it stopped
	joinOnly bool // it is started with --join-only
	alone    bool // it was restored, and is started without seeds
	stale    bool // its seeds are the addresses of machines that are gone
	refusal  error
	founders []*servertest.Host // of the cluster since all disks were lost; nil before that

	witnessToken string // the last one that the operator has issued for it
}

// found draws the settings, and founds a cluster of n members.
func (r *run) found(n int) {
	r.drawOptions()
	r.root = r.newCaller("")
	r.founders = n
	founders := r.AddFounders(n)
	for _, h := range founders {
		r.addMember(h, false)
	}
	for _, m := range r.everyone() {
		r.tasks.Go(m.supervise)
		sleep(r.ctx, r.dice.between(0, 500*time.Millisecond))
	}
	r.tasks.Go(r.watchReasons)
	if r.options.autoRestore {
		r.orderFounding()
	}
	for _, m := range r.everyone() {
		if !m.usesWitnessToken() {
			r.WaitReady(m.Host)
		}
	}
	r.founded.Store(true)
	if err := r.age(); err != nil {
		r.fail("before the first episode: %v", err)
	}
	for _, m := range r.all() {
		r.tasks.Go(func() { r.recordEvents(m) })
	}
	r.episode.Load().heal()
	if r.options.witnessToken {
		sleep(r.ctx, 10*time.Second) // the witness has only just joined, and gets its vote
	}
}

func (r *run) addMember(h *servertest.Host, joinOnly bool) *member {
	m := &member{Host: h, run: r, joinOnly: joinOnly}
	h.SmallBuffers, h.AsTCP = r.options.smallBuffers, r.options.checkedPorts
	h.SetLatency(r.options.latency)
	h.SetSyncDelay(r.options.sync)
	h.SetDescriptorLimit(r.options.descriptors)
	h.OnLogSync = func(written []byte) {
		r.history.stored(h.Name, written)
		r.watchedEntry.Load().stored(h.Name, written)
	}
	if m.usesWitnessToken() {
		m.prepareWitness()
	}
	r.byName.Store(h.Name, m)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.members = append(r.members, m)
	return m
}

// wanted reports whether the run goes on, and the member has not been removed.
func (m *member) wanted() bool { return m.run.ctx.Err() == nil && slices.Contains(m.run.everyone(), m) }

// supervise starts the server whenever it is not running. It leaves a member to the operator if its data
// directory was refused.
func (m *member) supervise() {
	for ; m.wanted(); sleep(m.run.ctx, 300*time.Millisecond) {
		m.mu.Lock()
		if m.holds > 0 || m.refusal != nil || m.HasProcess() {
			m.mu.Unlock()
			continue
		}
		err := m.Err()
		if errors.Is(err, muster.ErrData) || errors.Is(err, muster.ErrRemoved) {
			m.refusal = err
			m.mu.Unlock()
			continue
		}
		cfg, cfgErr := m.config()
		// After its restart, a member without a token has open ports, as in a cluster that an earlier release has founded.
		if m.run.options.token == "" && !m.run.founded.Load() {
			cfg.Node.AllowUnauthenticated = true
		}
		cfg.Node.MaxPendingBytes = m.run.options.queueBytes
		cfg.Node.OnEvent = func(e event.Event) {
			m.run.degraded.note(m.Name, e)
			m.run.episode.Load().votes.note(e)
			m.timeline.note(e)
		}
		m.Config = cfg
		m.Launch()
		m.mu.Unlock()
		// A server may fail to start on a full disk, and to stop in time on a stalled one.
		if err != nil && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, muster.ErrStalled) || cfgErr != nil {
			m.run.fail("%s has ended: %v", m.Name, errors.Join(err, cfgErr))
		} else if err != nil {
			sleep(m.run.ctx, time.Second)
		}
	}
}

// refused returns the error because of which the member can't start, or nil.
func (m *member) refused() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.refusal
}

// hold keeps the member from being started until the returned function is called.
func (m *member) hold() (release func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.holds++
	return sync.OnceFunc(func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.holds--
	})
}

// replaceDisk kills the server and gives the member another disk. An empty disk comes with --join-only.
func (m *member) replaceDisk(disk *crashfs.FS) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if disk == nil {
		disk, m.joinOnly, m.alone = crashfs.New(), true, false
	}
	m.ReplaceDisk(disk)
	m.refusal = nil
}

// restored makes the member found a cluster by itself, from a data directory that is restored.
func (m *member) restored() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.joinOnly, m.alone = false, true
}

// config returns the configuration that `muster serve` makes of the member's flags.
func (m *member) config() (server.Config, error) {
	o := &m.run.options
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	flags := serveflags.New(set)
	if m.usesWitnessToken() {
		if err := set.Parse(m.witnessArgs()); err != nil {
			return server.Config{}, err
		}
		return flags.ServerConfig(nil)
	}
	if o.etcdFlags {
		result, err := etcdflags.Parse(m.etcdArgs(), nil, set, nil)
		if err != nil {
			return server.Config{}, err
		}
		cfg := &flags.Server.Node
		result.Configure(cfg)
		cfg.Policy.AllVote, cfg.Policy.ListedOnly = true, true
	} else if err := set.Parse(m.musterArgs()); err != nil {
		return server.Config{}, err
	}
	own := []string{fmt.Sprint("--witness=", m.isWitness()), "--zone=" + m.run.zoneOf(m.Name)}
	if err := set.Parse(slices.Concat(o.flags, own)); err != nil {
		return server.Config{}, err
	}
	return flags.ServerConfig(nil)
}

// seeds returns the hosts that the member's flags list: the founders, or all for a member that only joins.
func (m *member) seeds() []*servertest.Host {
	if m.alone {
		return []*servertest.Host{m.Host}
	}
	if m.stale {
		return []*servertest.Host{m.Host, {Name: "gone1"}, {Name: "gone2"}}
	}
	hosts := m.run.Hosts()
	if !m.joinOnly {
		hosts = hosts[:m.run.founders]
		if m.founders != nil {
			hosts = slices.Clone(m.founders)
		}
	}
	return slices.DeleteFunc(hosts, func(h *servertest.Host) bool { return m.run.options.witnessToken && h.Name == witnessName })
}

// ownArgs returns the flags that don't depend on other members.
func (m *member) ownArgs() []string {
	timeout := m.run.options.electionTimeout
	return []string{
		"--name=" + m.Name, "--data-dir=" + servertest.DataDir, "--listen=" + m.ClientAddr(), "--peer-listen=" + m.PeerAddr(),
		fmt.Sprint("--election-timeout=", timeout), fmt.Sprint("--heartbeat-interval=", timeout/5),
	}
}

func (m *member) musterArgs() []string {
	args := append(m.ownArgs(), fmt.Sprint("--join-only=", m.joinOnly))
	if len(m.seeds()) == 1 && !m.joinOnly {
		return append(args, "--single")
	}
	for _, h := range m.seeds() {
		args = append(args, "--seeds="+h.PeerAddr())
	}
	return args
}

func (m *member) etcdArgs() []string {
	var initial []string
	for _, h := range m.seeds() {
		initial = append(initial, h.Name+"=http://"+h.PeerAddr())
	}
	state := "new"
	if m.joinOnly {
		state = "existing"
	}
	ms := m.run.options.electionTimeout.Milliseconds()
	return []string{
		"--name=" + m.Name, "--data-dir=" + servertest.DataDir,
		"--listen-client-urls=http://" + m.ClientAddr(), "--advertise-client-urls=http://" + m.ClientAddr(),
		"--listen-peer-urls=http://" + m.PeerAddr(), "--initial-advertise-peer-urls=http://" + m.PeerAddr(),
		"--initial-cluster=" + strings.Join(initial, ","), "--initial-cluster-state=" + state,
		"--initial-cluster-token=" + clusterName,
		fmt.Sprint("--election-timeout=", ms), fmt.Sprint("--heartbeat-interval=", ms/5),
	}
}
