package muster

import (
	"context"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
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
func (n *Node) Require(ctx context.Context, f cluster.Feature) error { return n.node().Require(ctx, f) }

// features returns the features of the library and of the program.
func (c Config) features() cluster.Features { return slices.Concat(wire.LibraryFeatures, c.Features) }
