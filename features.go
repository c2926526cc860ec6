package muster

import (
	"context"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Require makes the cluster require a feature of [Config.Features] for good. Call it before
// proposing a command that an earlier version of the program would apply differently. All
// members must be running and support the feature. If the cluster requires it already,
// Require returns at once.
//
// When Require returns nil, every member has recorded the feature in its data directory. A
// program without the feature can't open these directories ([ErrData]), join the cluster or
// connect to its members.
//
// After an error the feature must not be used, and Require may be called again. ErrRefused
// names the members that are down or lack the feature. After other errors, some members may
// have recorded the feature already.
func (n *Node) Require(ctx context.Context, f cluster.Feature) error {
	return n.Explain(n.node().Features.Require(ctx, f))
}

// SupportedVersion returns the highest application version that all members support, which is
// the lowest [Config.AppVersion] among them. It asks every member, including the learners.
// Until [Node.RequireVersion] has succeeded, a member may still go back to a lower version.
//
// ErrRefused names the members that don't respond. The other errors are those of
// [Node.ReadIndex].
func (n *Node) SupportedVersion(ctx context.Context) (int, error) {
	version, err := n.node().Features.SupportedVersion(ctx)
	return version, n.Explain(err)
}

// RequireVersion makes the cluster require the application version v or a higher one, for good.
// Call it before proposing a command that a program with a lower [Config.AppVersion] would
// apply differently. All members must be running and support v. If the cluster already requires
// v or a higher version, RequireVersion returns at once. Any number of members may call it at
// the same time. A new cluster requires version 0, whatever its founders support.
//
// When RequireVersion returns nil, every member has recorded v in its data directory. A program
// with a lower version can't open these directories ([ErrData]), join the cluster or connect to
// its members.
//
// After an error version v must not be used, and RequireVersion may be called again. ErrRefused
// names the members that are down or too old. After other errors, some members may have
// recorded v already.
func (n *Node) RequireVersion(ctx context.Context, v int) error {
	switch {
	case v < 0:
		return &RefusedError{Code: reasoncode.Invalid, Reason: fmt.Sprintf("application version %d is negative", v)}
	case v == 0:
		return nil
	}
	return n.Require(ctx, cluster.AppVersion(v))
}

// RequiredVersion returns the application version that the cluster requires, as far as this member knows. Commands of
// that version are safe to propose. It never blocks, so the result may be too low on a lagging or newly started member;
// call [Node.ReadIndex] first for an up-to-date result. Apply must not use it, because members may get different
// results.
func (n *Node) RequiredVersion() int { return n.node().Features.RequiredVersion() }

// features returns the features of the library and of the program, with its application version.
func (c Config) features() cluster.Features {
	all := slices.Concat(wire.LibraryFeatures, c.Features)
	if c.Token != "" {
		all = append(all, wire.FeatureToken)
	}
	// Only the server announces a cluster version. Members compare their states only if their features are equal, so
	// announcing a version in the library would disable that check beside release 0.6.0.
	if c.private.Server {
		all = append(append(all, clusterversion.ServerBaseline...), clusterversion.Newest.Feature())
	}
	if c.AppVersion > 0 {
		all = append(all, cluster.AppVersion(c.AppVersion))
	}
	return all
}
