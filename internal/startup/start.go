// Package startup starts a node. [Start] opens the data directory, the keyring and the peer port, and then starts the
// runtime of package node. If the directory is damaged, package repair runs first.
package startup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/recovery/repair"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/statemachine"
)

// Config describes the node to start. Package muster derives it from a valid muster.Config, which documents the fields
// of the same name.
type Config struct {
	Options
	// Node has the settings that don't depend on the data directory or the listeners; Start adds the others.
	// Node.Self.PeerAddr and Node.DiskSpace may be unset.
	Node    node.Config
	Machine statemachine.Machine

	DataDir, PinFile string
	OnLogSync        func(time.Duration)
	FoundAtOnce      bool

	Listen               []ListenAddr // not empty
	Token                string
	CertificateTTL       time.Duration
	PeerTLS              PeerTLS
	AllowUnauthenticated bool
}

// ListenAddr is an address at which the node listens for peers.
type ListenAddr struct {
	Addr string // host:port
	HTTP bool   // the address was written with http://, which permits unauthenticated peers
}

// ErrDryRun is returned by a start with Options.DryRun if all checks pass.
var ErrDryRun = errors.New("the dry run has ended")

// slowStart is the duration after which a start that has not finished is logged.
const slowStart = 10 * time.Second

// listenFor is how long a node with Config.Single and an empty data directory waits before it founds a cluster. The
// node may be a member that has lost its disk, in which case the other members will dial it every 250 ms.
const listenFor = time.Second

// starting holds what Start has opened so far.
type starting struct {
	Config
	disk    *repair.Disk
	state   member.State // as the data directory had it before any repair
	closers []io.Closer  // in the order in which they were opened
}

// Start implements muster.Start.
func Start(ctx context.Context, cfg Config) (*Node, error) {
	cfg.FS, cfg.Descriptors = cmp.Or(cfg.FS, fsys.OS), cmp.Or(cfg.Descriptors, descriptors.Process)
	s := &starting{Config: cfg}
	// A node without a data directory must be configured to found or join a cluster. Check that before creating the
	// directory, so that a mistyped path doesn't leave a directory with a new node ID behind.
	if _, err := s.FS.Stat(s.DataDir); errors.Is(err, os.ErrNotExist) && lacksStartMode(s.resolved(&member.State{})) {
		return nil, configError(ErrNoStartMode)
	}
	err := ctx.Err()
	if err != nil {
		return nil, err
	}
	if s.Node.TLS, err = s.PeerTLS.load(s.Clock); err != nil {
		return nil, err
	}
	slow := time.AfterFunc(slowStart, func() {
		text := fmt.Sprintf("the data directory has not been opened for %s: its disk may have stalled", slowStart)
		cfg.Node.Logger.Warn(text, "data_dir", cfg.DataDir)
	})
	defer slow.Stop()
	n, err := s.start()
	if err != nil {
		s.undo()
		return nil, recovery.Classify(fsys.ExplainAccess(cfg.DataDir, err))
	}
	slow.Stop()
	if err := n.Current().AwaitRefusal(ctx); err != nil {
		_ = n.Close() // Start returns the first error
		return nil, recovery.Classify(err)
	}
	return n, nil
}

func configError(fault error) error { return fmt.Errorf("%w: %w", member.ErrConfig, fault) }

// undo closes everything that Start has opened, after Start has failed.
func (s *starting) undo() {
	for _, c := range slices.Backward(s.closers) {
		_ = c.Close() // Start returns the first error
	}
}

func (s *starting) start() (_ *Node, err error) {
	if s.NewData {
		_, err := s.listen()
		return nil, cmp.Or(err, ErrDryRun)
	}

	// 1. Open the data directory and the state machine.
	if err := s.openDisk(); err != nil {
		return nil, err
	}
	nc := s.nodeConfig()

	// 2. Decide which credentials peers need.
	s.secure(&nc)
	if nc.Keyring, err = s.openKeyring(); err != nil {
		return nil, err
	}

	// 3. Listen for peers, and choose the address to advertise.
	if nc.Listeners, err = s.listen(); err != nil {
		return nil, err
	}
	nc.Open = s.openPorts(&nc)
	newPort := false // no member knows a port that was just chosen
	if first := s.Listen[0].Addr; nc.Self.PeerAddr == "" {
		nc.Self.PeerAddr, newPort = withPortOf(first, nc.Listeners[0]), strings.HasSuffix(first, ":0")
	}
	if !newPort && !s.FoundAtOnce {
		host, _, _ := net.SplitHostPort(nc.Self.PeerAddr) // the address was validated
		_, err := netip.ParseAddr(host)
		nc.ListenFor, nc.HasHostName = listenFor, err != nil && host != "localhost"
	}
	if s.Node.Expect > 0 {
		local, _ := net.InterfaceAddrs() // after an error, the node waits for these addresses too
		nc.Aliases = inOtherIPVersion(nc.Listeners[0].Addr(), local)
	}

	// 4. Use what the data directory has stored. setDisk sets the ID by which useStored looks this member up.
	s.setDisk(&nc)
	s.useStored(&nc)
	if err := s.rename(nc.Self); err != nil {
		return nil, err
	}
	if s.DryRun {
		return nil, cmp.Or(member.Check(nc.Config), ErrDryRun)
	}

	// 5. Start the runtime. A member with a damaged disk may have lost its vote, entries or state, so it must be
	// repaired before it takes part in Raft.
	if s.disk.NeedsPeers() && nc.Self.WitnessToken != "" {
		return nil, wording.Errorf("%w: this witness can't continue with its data directory. It has no data to lose, so %s",
			recovery.ErrData, diagnose.Fix(wire.RefusedWitness, nc.Self.Name))
	} else if s.disk.NeedsPeers() {
		return s.startRepair(nc), nil
	}
	n, err := node.Start(nc)
	if err != nil {
		return nil, err
	}
	return &Node{Addr: nc.Self.PeerAddr, Repairs: nc.Repairs, Keyring: nc.Keyring, first: n, done: n.Done(), dir: nc.Dir}, nil
}

// openDisk opens the data directory, the state machine and the pin file. It makes the repairs that need no other member.
func (s *starting) openDisk() (err error) {
	limit := s.logLimit()
	if !s.Node.Self.NodeRole.StoresData() {
		limit, s.Machine = min(limit, logBytesWithoutData), member.WitnessMachine{}
	}
	s.Node.SnapshotLogBytes, s.Node.Room = min(s.Node.SnapshotLogBytes, limit), fsys.NewRoom()
	opt := repair.Options{
		Dir: datadir.Options{FS: s.FS, Name: s.Node.Self.Name, AnyName: s.Rename, Room: s.Node.Room},
		Log: raftlog.Options{
			SegmentBytes:      min(limit, maxSegmentBytes),
			Seed:              s.Node.Self.Name,
			Room:              s.Node.Room,
			CloseInBackground: true,
			OnSync:            s.OnLogSync,
		},
		Machine: s.Machine,
		Server:  s.Server,
		Accept:  s.accept,
		NoScrub: s.Node.ScrubInterval < 0,
	}
	if s.DryRun {
		if s.disk, err = repair.Check(s.DataDir, opt); err == nil && s.PinFile != "" {
			s.disk.Pin, err = datadir.CheckPin(s.PinFile)
		}
		return err
	}
	ballast.MakeRoomToStart(s.FS, s.DataDir)
	if s.disk, err = repair.Open(s.DataDir, opt); err != nil {
		return err
	}
	s.closers = append(s.closers, s.disk)
	if err := s.recordNew(); err != nil {
		return err
	}
	s.warnOfDoubt()
	if s.PinFile != "" {
		s.disk.Pin, err = datadir.OpenPin(s.FS, s.PinFile)
	}
	return err
}

// accept checks that the node's saved state is compatible with its configuration, and stores the state in s.
func (s *starting) accept(state *member.State) error {
	self := &s.Node.Self
	if state.Reform != nil && self.NodeRole != state.NodeRole && replicated.MayBecome(self.NodeRole, state.NodeRole) {
		self.NodeRole = state.NodeRole
		s.Node.Logger.Warn(wording.Expand("{--role} is ignored: this member votes, because the cluster was re-formed from it"))
	}
	// Check before opening the log and the state machine, so that a program without a required feature can't modify
	// them.
	err := cmp.Or(state.CheckWitnessToken(self.WitnessToken), state.CheckFeatures(s.Node.Features), state.CheckRole(self.NodeRole))
	if err != nil {
		return err
	}
	if (state.Stage == "" || state.Stage == wire.Blank) && state.Restored == nil && lacksStartMode(s.resolved(state)) {
		return configError(ErrNoStartMode)
	}
	s.state = *state
	return nil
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
	s.Node.Logger.Warn(text, "last_index", log.LastIndex())
}

// nodeConfig returns s.Node with the settings that follow from the options and the open data directory. It lacks the
// listeners, the keyring, and what setDisk sets.
func (s *starting) nodeConfig() node.Config {
	nc := *s.resolved(&s.state)
	nc.Nonce = make([]byte, 16)
	_, _ = rand.Read(nc.Nonce) // never fails: crypto/rand ends the program instead
	nc.PeersTrusted = len(nc.Tokens) > 0 || s.PeerTLS.mutual() && !s.SharedAuthority
	nc.AdoptClusterName = s.AdoptClusterName && s.KeepClusterName
	nc.Reserve, nc.CommonSettings = s.Reserve, s.CommonSettings
	nc.Confidential, nc.PeerHTTP = s.Confidential, s.PeerHTTP
	nc.Hold, nc.Guard, nc.Timeline = s.Hold, s.Guard, s.Timeline
	nc.Clock, nc.Descriptors = s.Clock, s.Descriptors
	nc.Dir, nc.Repairs = s.disk.Dir, s.disk.Repairs
	if nc.DiskSpace == nil {
		nc.DiskSpace = diskSpace(nc.Dir)
	}
	nc.Program = s.disk.Program().HelloName()
	nc.Started = s.Clock.Now()
	if s.state.Restored != nil {
		nc.Started = recovery.TimeForFirstTerm(s.Clock)
	}
	return nc
}

// setDisk sets the stores and the identity in nc. A repair may replace both.
func (s *starting) setDisk(nc *node.Config) {
	id := s.disk.Identity
	nc.Disk, nc.Epoch, nc.Boots = s.disk.Disk, id.Epoch, id.Boots
	nc.Disk.PlainStore = s.disk.Program() == filekind.StoreProgram
	nc.Self.Incarnation, nc.Self.NodeID = id.Incarnation, id.Incarnation.NodeID()
}

// listen listens for peers on all addresses.
func (s *starting) listen() (listeners []net.Listener, err error) {
	for _, a := range s.Listen {
		l, err := s.Node.Network.Listen(a.Addr)
		if err != nil {
			return nil, fmt.Errorf("listen for peers at %s: %w", a.Addr, err)
		}
		s.closers = append(s.closers, l)
		listeners = append(listeners, l)
	}
	return listeners, nil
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

// inOtherIPVersion returns the machine's IPv6 addresses if the listen address is IPv4, and vice versa. The returned
// addresses use the listen port.
func inOtherIPVersion(listen net.Addr, local []net.Addr) (others []string) {
	own, ok := listen.(*net.TCPAddr)
	if !ok {
		return nil
	}
	for _, a := range local {
		if n, ok := a.(*net.IPNet); ok && (n.IP.To4() == nil) != (own.IP.To4() == nil) && !n.IP.IsLinkLocalUnicast() {
			others = append(others, (&net.TCPAddr{IP: n.IP, Port: own.Port}).String())
		}
	}
	return others
}
