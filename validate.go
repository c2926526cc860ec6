package muster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/discovery"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
)

// Validate returns an [ErrConfig] that lists all faults of the configuration, or nil. It
// requires a way to found or join a cluster, such as Seeds or Single. Start is less strict:
// it needs no such setting if the data directory already belongs to a member.
//
// Validate changes nothing and doesn't use the network. So Start can still fail, for example
// because a port is in use or a file of PeerTLS can't be read.
func (c Config) Validate() error {
	faults := c.faults(fsys.OS)
	if c.withPlainAddresses().noStartMode() {
		faults = append(faults, startup.ErrNoStartMode)
	}
	return configError(faults)
}

// noStartMode reports whether c lacks the settings needed to found or join a cluster.
func (c Config) noStartMode() bool {
	return !c.Single && len(c.Seeds) == 0 && len(c.Discovery) == 0 && c.witnessToken().ID == ""
}

func configError(faults []error) error {
	if len(faults) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrConfig, errors.Join(faults...))
}

// faults returns all mistakes in c. Each check reports a mistake by calling fault with a message template; see
// package wording.
func (c Config) faults(fs fsys.FS) []error {
	written := c.withWitnessToken()
	c = c.withDefaults()
	var faults []error
	fault := func(format string, args ...any) { faults = append(faults, wording.Errorf(format, args...)) }
	c.checkPaths(fs, fault)
	c.checkNames(fault)
	c.checkStartMode(fault)
	c.checkExpect(fault)
	written.addressFaults(fault)
	c.checkDurations(fault)
	written.checkSizes(fault)
	if err := c.Policy.Validate(); err != nil {
		fault("Config.Policy: %w", err)
	}
	if c.Policy.Paused != "" {
		fault("Config.Policy: paused can't be configured; use Node.SetPolicy when the cluster runs")
	}
	c.checkFeatures(fault)
	c.PeerTLS.faults(fault)
	c.checkToken(fault)
	for i, token := range c.tokens() {
		if len(token) < minToken {
			fault("{--join-token-file}: line %d has %d bytes; a join token must have at least %d random bytes", i+1, len(token), minToken)
		}
	}
	if c.JoinToken != "" && len(c.tokens()) == 0 {
		fault("{--join-token-file} is blank")
	}
	if slices.ContainsFunc(written.Discovery, func(p discovery.Provider) bool { return p == nil || isNilPointer(p) }) {
		fault("{--discover} contains a nil provider")
	}
	if isNilPointer(c.Network) {
		fault("Config.Network is a nil %T; leave it unset for TCP", c.Network)
	}
	if c.Logger.Handler() == nil {
		fault("Config.Logger has no handler; create it with slog.New")
	}
	return faults
}

const (
	// maxExpect is the upper limit for Config.Expect. Package formation tracks a bounded number of discovered nodes,
	// and needs room for twice the expected number.
	maxExpect = 32
	// minToken is the minimum length of a join token in bytes. A shorter one could be brute-forced from recorded
	// traffic.
	minToken = 16
	// maxHeartbeat and maxElectionTimeout keep the multiples of these durations from overflowing.
	maxHeartbeat       = time.Hour
	maxElectionTimeout = 24 * time.Hour
	// minSendRate is the lowest allowed SnapshotSendBytesPerSecond. At a lower rate, receivers could time out: they
	// share the bandwidth, and each must get at least 1 KiB every 30 seconds.
	minSendRate = 100
)

func (c Config) checkPaths(fs fsys.FS, fault func(string, ...any)) {
	switch info, err := fs.Stat(c.DataDir); {
	case c.DataDir == "":
		fault("no data directory: set {--data-dir}")
	case err == nil && !info.IsDir():
		fault("{--data-dir} %q is a file; choose a directory", c.DataDir)
	case pathFault(err) != "":
		fault("{--data-dir} %.200q: %s", c.DataDir, pathFault(err))
	}
	switch info, err := fs.Stat(c.PinFile); {
	case c.PinFile == "":
	case within(c.DataDir, c.PinFile):
		fault("{--pin-file} %q is inside the data directory: it would be lost with it", c.PinFile)
	case err == nil && info.IsDir():
		fault("{--pin-file} %q is a directory; name a file in it", c.PinFile)
	case pathFault(err) != "":
		fault("{--pin-file} %.200q: %s", c.PinFile, pathFault(err))
	}
}

// pathFault says why a path is unusable, given an error from Stat. It returns "" if the path might still be created.
func pathFault(err error) string {
	switch {
	case errors.Is(err, os.ErrNotExist): // on Windows, that includes ENOTDIR
		return ""
	case errors.Is(err, syscall.ENOTDIR):
		return "a part of the path is a file"
	case errors.Is(err, syscall.ENAMETOOLONG), errors.Is(err, syscall.EINVAL):
		return "the file system does not accept this path"
	}
	return ""
}

func (c Config) checkNames(fault func(string, ...any)) {
	if c.Name == "" {
		fault("no name: set {--name}")
	}
	setting.CheckText(fault, "{--name}", c.Name, setting.MaxName)
	setting.CheckText(fault, "{--cluster}", c.Cluster, setting.MaxName)
	setting.CheckText(fault, "{--zone}", c.Zone, setting.MaxName)
}

func (c Config) checkFeatures(fault func(string, ...any)) {
	var names []string
	for _, f := range c.Features {
		if strings.HasPrefix(string(f), "muster/") {
			fault(`Config.Features: %.200q begins with "muster/", which is reserved for the library`, f)
		}
		names = append(names, string(f))
	}
	setting.CheckText(fault, "Config.Features", strings.Join(names, ","), setting.MaxList)
	if c.AppVersion < 0 {
		fault("Config.AppVersion %d: want 0 or more", c.AppVersion)
	}
}

func (c Config) checkDurations(fault func(string, ...any)) {
	switch {
	case c.HeartbeatInterval < time.Millisecond:
		fault("{--heartbeat-interval} %v: at least 1ms", c.HeartbeatInterval)
	case c.HeartbeatInterval > maxHeartbeat:
		fault("{--heartbeat-interval} %v: at most %v", c.HeartbeatInterval, maxHeartbeat)
	case c.ElectionTimeout < 5*c.HeartbeatInterval:
		fault("{--election-timeout} %v: at least five heartbeats (%v)", c.ElectionTimeout, 5*c.HeartbeatInterval)
	case c.ElectionTimeout > maxElectionTimeout:
		fault("{--election-timeout} %v: at most %v", c.ElectionTimeout, maxElectionTimeout)
	}
	// Refuse intervals below a millisecond. They usually come from a number without a unit, and would keep a CPU busy.
	if c.HashInterval > 0 && c.HashInterval < time.Millisecond {
		fault("Config.HashInterval %v: at least 1ms, or negative for no comparison", c.HashInterval)
	}
	if c.ScrubInterval > 0 && c.ScrubInterval < time.Millisecond {
		fault("{--scrub-interval} %v: at least 1ms, or negative for no scrub", c.ScrubInterval)
	}
}

// checkSizes calls fault for each invalid size limit in c. It must be called before the defaults are filled in, because
// they depend on each other.
func (c Config) checkSizes(fault func(string, ...any)) {
	if c.SnapshotLogBytes < 0 {
		fault("{--snapshot-log-bytes} %d: want a positive size, or 0 for the default", c.SnapshotLogBytes)
	}
	if rate := c.SnapshotSendBytesPerSecond; rate != 0 && rate < minSendRate {
		fault("{--snapshot-send-rate} %d: at least %d, or 0 for no limit", rate, minSendRate)
	}
	if c.MaxCommandBytes < 0 || c.MaxCommandBytes > 33<<20 {
		fault("Config.MaxCommandBytes %d: want 1 byte to 33 MiB", c.MaxCommandBytes)
	}
	switch {
	case c.MaxPendingBytes == 0:
	case c.MaxPendingBytes <= node.ProposalOverhead:
		fault("Config.MaxPendingBytes %d: no command would fit; want more than %d", c.MaxPendingBytes, node.ProposalOverhead)
	case c.MaxPendingBytes < int64(c.MaxCommandBytes):
		fault("Config.MaxPendingBytes %d: at least Config.MaxCommandBytes (%d)", c.MaxPendingBytes, c.MaxCommandBytes)
	}
}

func (c Config) checkStartMode(fault func(string, ...any)) {
	if !c.Role.Known() {
		fault("Config.Role %.100q: want one of cluster.NodeRoles, such as cluster.DataNode", c.Role)
	} else if c.Single && !c.Role.MayLead() {
		fault("both {--single} and {--role} %s: such a node can't found a cluster alone; set {--seeds} instead", c.Role)
	}
	if c.Single && len(c.Seeds) > 0 {
		fault("both {--single} and {--seeds}: the first founds a cluster of one node, the second one of several; choose one")
	}
	if c.Single && c.JoinOnly {
		fault("both {--single} and {--join-only}: a node either founds or joins; choose one")
	}
	if c.JoinOnly && !c.Single && c.noStartMode() {
		fault("{--join-only} without {--seeds}: set the addresses of members, or set {--discover} to find them")
	}
	if len(c.Discovery) > 0 && c.Expect == 0 && !c.JoinOnly && !c.Single {
		fault("{--discover} without {--expect} or {--join-only}: set the number of founders, or let this node only join")
	}
}

func (c Config) checkExpect(fault func(string, ...any)) {
	switch {
	case c.Expect == 0:
		return
	case c.Expect == 1:
		fault("{--expect} 1: to found a cluster of one node, use {--single}")
	case c.Expect < 0 || c.Expect > maxExpect:
		fault("{--expect} %d: want the number of founders, 2 to %d; more nodes than that can join", c.Expect, maxExpect)
	}
	if c.Single {
		fault("both {--expect} and {--single}: a node founds either with others or alone; choose one")
	}
	if c.JoinOnly {
		fault("both {--expect} and {--join-only}: a node either founds or joins; choose one")
	}
	if len(c.Seeds) == 0 && len(c.Discovery) == 0 {
		fault("{--expect} without {--seeds}: set the address of at least one other node, or set {--discover} to find some")
	}
}

// within reports whether the path of a file is inside a directory.
func within(dir, file string) bool {
	dir, err1 := filepath.Abs(dir)
	file, err2 := filepath.Abs(file)
	rel, err3 := filepath.Rel(dir, file)
	return err1 == nil && err2 == nil && err3 == nil && filepath.IsLocal(rel)
}

// isNilPointer reports whether v holds a nil pointer. Such an interface value is not nil itself.
func isNilPointer(v any) bool {
	value := reflect.ValueOf(v)
	return value.Kind() == reflect.Pointer && value.IsNil()
}
