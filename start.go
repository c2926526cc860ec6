package muster

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/recovery/repair"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/statemachine"
)

// Version is the version of the library and the server.
const Version = "0.7.0"

// Start starts a node. The node founds or joins a cluster, or continues in the one that its data
// directory belongs to. Start returns as soon as the node runs; [Node.Ready] waits for the
// cluster. ctx applies to Start only.
//
// Start repairs damaged files. If that needs other members, the repair continues after Start has
// returned. Meanwhile the node behaves like one that has not joined yet, and [Node.Why] says what it
// waits for. It may get a new ID. See docs/operate/failures/recovery.md.
//
// Start opens the state machine, and Close closes it. After an error, everything is closed again.
// If the machine refuses the stored snapshot, Start returns the machine's error and keeps the snapshot and the log.
// Errors: ErrConfig, ErrData, ErrNeedsRepair, ErrRolledBack, ErrDisk, ErrRemoved, and those of the network.
func Start(ctx context.Context, cfg Config, machine statemachine.Machine) (*Node, error) {
	if m, ok := machine.(PolicyDefaulter); ok {
		cfg.Policy = cfg.Policy.Or(m.DefaultPolicy())
	}
	d := cfg.private
	d.FS, d.Descriptors = cmp.Or(d.FS, fsys.OS), cmp.Or(d.Descriptors, descriptors.Process)
	if err := configError(cfg.faults(d.FS)); err != nil {
		return nil, err
	}
	written := cfg
	cfg = cfg.withDefaults()
	// A node without a data directory must be configured to found or join a cluster. Check that before creating the
	// directory, so that a mistyped path doesn't leave a directory with a new node ID behind.
	if _, err := d.FS.Stat(cfg.DataDir); errors.Is(err, os.ErrNotExist) && cfg.forState(&member.State{}).noStartMode() {
		return nil, configError([]error{errNoWay})
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	peerPort, err := cfg.PeerTLS.load(d.Clock)
	if err != nil {
		return nil, err
	}
	if !cfg.Role.StoresData() {
		machine = member.WitnessMachine{}
	}
	s := &starting{Options: d, cfg: cfg, written: written, machine: machine, room: fsys.NewRoom(), peerPort: peerPort}
	slow := time.AfterFunc(slowStart, func() {
		text := fmt.Sprintf("the data directory has not been opened for %s: its disk may have stalled", slowStart)
		cfg.Logger.Warn(text, "data_dir", cfg.DataDir)
	})
	defer slow.Stop()
	n, err := s.start()
	if err != nil {
		s.undo()
		return nil, recovery.Classify(fsys.ExplainAccess(cfg.DataDir, err))
	}
	slow.Stop()
	if err := n.node().AwaitRefusal(ctx); err != nil {
		_ = n.Close() // Start returns the first error
		return nil, recovery.Classify(err)
	}
	return n, nil
}

// PolicyDefaulter is implemented by a state machine that needs its own defaults for [Config.Policy].
type PolicyDefaulter interface {
	// DefaultPolicy returns the values for the fields that Config.Policy leaves unset.
	DefaultPolicy() cluster.Policy
}

// logBytesWithoutData applies to members without data, such as witnesses. It is both their log file size and the
// maximum number of bytes logged between two snapshots.
const logBytesWithoutData = 1 << 20

// slowStart is the duration after which a start that has not finished is logged.
const slowStart = 10 * time.Second

// listenFor is how long a node with Config.Single and an empty data directory waits before it founds a cluster. The
// node may be a member that has lost its disk, in which case the other members will dial it: every 250 ms, or every 500
// ms if they run an earlier release.
const listenFor = time.Second

// starting holds what Start has opened so far.
type starting struct {
	startup.Options
	cfg      Config
	written  Config // as the caller has passed it: without defaults, and without TLS on its Network
	machine  statemachine.Machine
	room     *fsys.Room
	disk     *repair.Disk
	state    member.State // as the data directory had it before any repair
	closers  []io.Closer  // in the order in which they were opened
	peerPort *certs.Port  // nil without Config.PeerTLS
}

// undo closes everything that Start has opened, after Start has failed.
func (s *starting) undo() {
	for _, c := range slices.Backward(s.closers) {
		_ = c.Close() // Start returns the first error
	}
}

// warnOfDoubt logs a warning if the log may have lost entries at its end.
func (s *starting) warnOfDoubt() {
	log := s.disk.Log
	if log == nil || log.Doubt() == (raftlog.Doubt{}) {
		return
	}
	text := "the log ended in an incomplete record, which was dropped; that is normal after a crash during a write"
	if log.Doubt().Damaged {
		text = wording.Expand("the end of the log is damaged, and may have held acknowledged writes; " +
			"if no leader is elected, run `muster why`")
	}
	s.cfg.Logger.Warn(text, "last_index", log.LastIndex())
}

func (s *starting) start() (*Node, error) {
	cfg, limit := s.cfg, logLimit(s.cfg, s.FS)
	if !cfg.Role.StoresData() {
		limit = min(limit, logBytesWithoutData)
	}
	s.cfg.SnapshotLogBytes = min(cfg.SnapshotLogBytes, limit)
	ballast.MakeRoomToStart(s.FS, cfg.DataDir)
	var err error
	s.disk, err = repair.Open(cfg.DataDir, repair.Options{
		Dir: datadir.Options{FS: s.FS, Name: cfg.Name, Room: s.room},
		Log: raftlog.Options{
			SegmentBytes:      min(limit, maxSegmentBytes),
			Seed:              cfg.Name,
			Room:              s.room,
			CloseInBackground: true,
			OnSync:            cfg.OnLogSync,
		},
		Machine: s.machine,
		Server:  s.Server,
		Accept:  s.accept,
		NoScrub: cfg.ScrubInterval < 0,
	})
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, s.disk)
	s.cfg = s.cfg.forState(&s.state)
	if err = s.recordNew(); err != nil {
		return nil, err
	}
	s.warnOfDoubt()
	if cfg.PinFile != "" {
		if s.disk.Pin, err = datadir.OpenPin(s.FS, cfg.PinFile); err != nil {
			return nil, err
		}
	}
	nc := s.nodeConfig()
	nc.Program = s.disk.Program().Announced()
	nc.Started = s.Clock.Now()
	if s.state.Restored != nil {
		nc.Started = recovery.Time(s.Clock)
	}
	// secure wraps the network in TLS, so it must come before listen. Otherwise the listeners would accept plain
	// text.
	s.secure(&nc)
	if nc.Keyring, err = s.openKeyring(); err != nil {
		return nil, err
	}
	listen := addrs(cfg.PeerListen)
	if nc.Listeners, err = s.listen(listen); err != nil {
		return nil, err
	}
	nc.Open = s.openPorts(&nc)
	nc.Self = wire.Identity{Name: cfg.Name, PeerAddr: cfg.PeerAdvertise, Zone: cfg.Zone, NodeRole: s.cfg.Role}
	nc.Self.WitnessToken = cfg.witnessToken().ID
	if cfg.PeerAdvertise == "" {
		nc.Self.PeerAddr = withPortOf(listen[0], nc.Listeners[0])
	}
	newPort := cfg.PeerAdvertise == "" && strings.HasSuffix(listen[0], ":0") // no member knows a port that was just chosen
	if !newPort && !cfg.FoundAtOnce {
		host, _, _ := net.SplitHostPort(nc.Self.PeerAddr) // the address was validated
		_, err := netip.ParseAddr(host)
		nc.ListenFor, nc.HasHostName = listenFor, err != nil && host != "localhost"
	}
	if cfg.Expect > 0 {
		local, _ := net.InterfaceAddrs() // after an error, the node waits for these addresses too
		nc.Aliases = inOtherIPVersion(nc.Listeners[0].Addr(), local)
	}
	nc.Self.ClientAddr, nc.Self.ClientMore, _ = strings.Cut(cfg.ClientAdvertise, ",")
	// Call setDisk first, because it sets the ID by which useStored looks this member up.
	s.setDisk(&nc)
	s.useStored(&nc)
	// A member with a damaged disk may have lost its vote, entries or state, so it must be repaired before it takes
	// part in Raft.
	if s.disk.NeedsPeers() && nc.Self.WitnessToken != "" {
		return nil, wording.Errorf("%w: this witness can't continue with its data directory. It has no data to lose, so %s",
			ErrData, diagnose.Fix(wire.RefusedWitness, cfg.Name))
	} else if s.disk.NeedsPeers() {
		return s.startRepair(nc), nil
	}
	n, err := node.Start(nc)
	if err != nil {
		return nil, err
	}
	run := &running{first: n, done: n.Done(), repairs: nc.Repairs, keyring: nc.Keyring, dir: nc.Dir}
	return &Node{run: run, addr: nc.Self.PeerAddr}, nil
}

// accept checks that the node's saved state is compatible with its configuration, and stores the state in s.
func (s *starting) accept(state *member.State) error {
	if state.Reform != nil && s.cfg.Role != state.NodeRole && s.cfg.Role.MayBecome(state.NodeRole) {
		s.cfg.Role = state.NodeRole
		s.cfg.Logger.Warn(wording.Expand("{--role} is ignored: this member votes, because the cluster was re-formed from it"))
	}
	// Check before opening the log and the state machine, so that a program without a required feature can't modify
	// them.
	err := cmp.Or(state.CheckWitnessToken(s.cfg.witnessToken().ID), state.CheckFeatures(s.cfg.features()), state.CheckRole(s.cfg.Role))
	if err != nil {
		return err
	}
	if (state.Stage == "" || state.Stage == wire.Blank) && state.Restored == nil && s.cfg.forState(state).noStartMode() {
		return configError([]error{errNoWay})
	}
	s.state = *state
	return nil
}

// setDisk sets the stores and the identity in nc. A repair may replace both.
func (s *starting) setDisk(nc *node.Config) {
	id := s.disk.Identity
	nc.Disk, nc.Epoch, nc.Boots = s.disk.Disk, id.Epoch, id.Boots
	nc.Self.Incarnation, nc.Self.NodeID = id.Incarnation, id.Incarnation.NodeID()
}

// listen listens for peers on all addresses.
func (s *starting) listen(addresses []string) (listeners []net.Listener, err error) {
	for _, a := range addresses {
		l, err := s.cfg.Network.Listen(a)
		if err != nil {
			return nil, fmt.Errorf("listen for peers at %s: %w", a, err)
		}
		s.closers = append(s.closers, l)
		listeners = append(listeners, l)
	}
	return listeners, nil
}

// nodeConfig returns the configuration of the internal node. The caller must add the addresses, and call setDisk to
// add the stores and the identity.
func (s *starting) nodeConfig() node.Config {
	cfg, dir := s.cfg, s.disk.Dir
	nonce := make([]byte, 16)
	_, _ = rand.Read(nonce) // never fails: crypto/rand ends the program instead
	return node.Config{Config: member.Config{
		Cluster: cfg.Cluster, Mode: mode(cfg), Seeds: cfg.Seeds, Expect: cfg.Expect, Nonce: nonce, Version: Version, Tokens: cfg.tokens(),
		Heartbeat: cfg.HeartbeatInterval, ElectionTicks: int(cfg.ElectionTimeout / cfg.HeartbeatInterval),
		Existing:         cfg.private.InitialState == startup.StateExisting,
		Features:         cfg.features(),
		PeersTrusted:     cfg.JoinToken != "" || cfg.PeerTLS.mutual() && !s.SharedAuthority,
		AdoptClusterName: cfg.private.AdoptClusterName && cfg.private.KeepClusterName,
		Confidential:     cfg.private.Confidential,
		Hold:             s.Hold,
		Policy:           cfg.Policy,
		SnapshotLogBytes: cfg.SnapshotLogBytes, MaxPendingBytes: cfg.MaxPendingBytes,
	},
		SnapshotRate: cfg.SnapshotSendBytesPerSecond, MaxCommandBytes: cfg.MaxCommandBytes,
		HashInterval: cmp.Or(cfg.HashInterval, 10*time.Second), Guard: s.Guard, Monitor: s.Monitor,
		Network: cfg.Network, Discovery: cfg.Discovery, Logger: cfg.Logger, OnEvent: cfg.OnEvent,
		DiskSpace: diskSpace(cfg, dir), Room: s.room, Descriptors: s.Descriptors,
		KeepsReserve: !s.Server && cfg.Role.StoresData(),
		Answer:       cfg.Answer, PeerHTTP: cfg.private.PeerHTTP, OnRoundTrip: cfg.OnRoundTrip, Timeline: s.Timeline,
		Dir: dir, Repairs: s.disk.Repairs, ScrubInterval: cfg.ScrubInterval, Clock: s.Clock,
		RefusedError: func(code, reason string) error { return &RefusedError{code, reason} },
		AnswerError:  func(from cluster.NodeID, text string) error { return &AnswerError{from, text} },
	}
}

// diskSpace returns a function that measures the space for the data directory.
func diskSpace(cfg Config, dir *datadir.Dir) func() (free, total int64, err error) {
	if cfg.DiskSpace != nil {
		return cfg.DiskSpace
	}
	return func() (free, total int64, err error) {
		u, err := dir.FS().Usage(dir.Path())
		return int64(min(u.Free, math.MaxInt64)), int64(min(u.Total, math.MaxInt64)), err
	}
}

func mode(cfg Config) formation.Mode {
	switch {
	case cfg.Single:
		return formation.Single
	case cfg.JoinOnly:
		return formation.JoinOnly
	case cfg.Expect > 0:
		return formation.Dynamic
	}
	return formation.Static
}

// withPortOf returns addr with its port replaced by the port that l is bound to.
func withPortOf(addr string, l net.Listener) string {
	host, _, err := net.SplitHostPort(addr)
	_, port, err2 := net.SplitHostPort(l.Addr().String())
	if err != nil || err2 != nil {
		return l.Addr().String()
	}
	return net.JoinHostPort(host, port) // PeerListen may have had port 0
}
