package muster

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/fsys"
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
	if err := configError(cfg.faults(cmp.Or(cfg.private.FS, fsys.OS))); err != nil {
		return nil, err
	}
	run, err := startup.Start(ctx, cfg.startupConfig(machine))
	if err != nil {
		return nil, err
	}
	return &Node{run}, nil
}

// PolicyDefaulter is implemented by a state machine that needs its own defaults for [Config.Policy].
type PolicyDefaulter interface {
	// DefaultPolicy returns the values for the fields that Config.Policy leaves unset.
	DefaultPolicy() cluster.Policy
}

// startupConfig converts c, which must be valid, to the configuration of package startup.
func (c Config) startupConfig(machine statemachine.Machine) startup.Config {
	written := address.List(c.PeerListen) // with their schemes; empty for the default
	c = c.withDefaults()
	out := startup.Config{
		Options:              c.private,
		Node:                 c.nodeConfig(),
		Machine:              machine,
		DataDir:              c.DataDir,
		PinFile:              c.PinFile,
		OnLogSync:            c.OnLogSync,
		FoundAtOnce:          c.FoundAtOnce,
		Token:                c.Token,
		CertificateTTL:       c.CertificateTTL,
		PeerTLS:              startup.PeerTLS{Auto: c.PeerTLS.Auto, Rolling: c.PeerTLS.Rolling, PlainPeers: c.PeerTLS.PlainPeers},
		AllowUnauthenticated: c.AllowUnauthenticated,
	}
	if c.PeerTLS.on() {
		out.PeerTLS.Port = new(c.PeerTLS.port())
	}
	for i, addr := range addrs(c.PeerListen) {
		out.Listen = append(out.Listen, startup.ListenAddr{Addr: addr, HTTP: i < len(written) && address.IsHTTP(written[i])})
	}
	return out
}

// nodeConfig returns the settings of the runtime that follow from c alone. c must have its defaults.
func (c Config) nodeConfig() node.Config {
	self := wire.Identity{Name: c.Name, PeerAddr: c.PeerAdvertise, Zone: c.Zone, NodeRole: c.Role, WitnessToken: c.witnessToken().ID}
	self.ClientAddr, self.ClientMore, _ = strings.Cut(c.ClientAdvertise, ",")
	return node.Config{
		Self:             self,
		Cluster:          c.Cluster,
		Mode:             c.mode(),
		Seeds:            c.Seeds,
		Expect:           c.Expect,
		Version:          Version,
		Tokens:           c.tokens(),
		Features:         c.features(),
		Heartbeat:        c.HeartbeatInterval,
		ElectionTicks:    int(c.ElectionTimeout / c.HeartbeatInterval),
		Policy:           c.Policy,
		SnapshotLogBytes: c.SnapshotLogBytes,
		MaxPendingBytes:  c.MaxPendingBytes,
		SnapshotRate:     c.SnapshotSendBytesPerSecond,
		MaxCommandBytes:  c.MaxCommandBytes,
		DiskSpace:        c.DiskSpace,
		HashInterval:     cmp.Or(c.HashInterval, 10*time.Second),
		ScrubInterval:    c.ScrubInterval,
		Network:          c.Network,
		Discovery:        c.Discovery,
		Logger:           c.Logger,
		OnEvent:          c.OnEvent,
		OnRoundTrip:      c.OnRoundTrip,
		Answer:           c.Answer,
		RefusedError:     func(code, reason string) error { return &RefusedError{code, reason} },
		AnswerError:      func(from cluster.NodeID, text string) error { return &AnswerError{from, text} },
	}
}

// mode returns how the node founds or joins a cluster.
func (c Config) mode() formation.Mode {
	switch {
	case c.Single:
		return formation.Single
	case c.JoinOnly:
		return formation.JoinOnly
	case c.Expect > 0:
		return formation.Dynamic
	}
	return formation.Static
}
