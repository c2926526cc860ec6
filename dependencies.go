package muster

import (
	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/deps"
	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/timeline"
)

// dependencies is the part of [Config] that only this module can set, with [deps.Of].
type dependencies = deps.Holder[nodeDeps]

// nodeDeps lists the internal dependencies of a node. Each may be nil.
type nodeDeps struct {
	// The server sets these fields.
	Guard    *compare.Guard     // keeps the node from spreading data that the server has found to be wrong
	Monitor  *fair.Monitor      // shows the server which requests wait in the node
	Timeline *timeline.Timeline // records when log entries were written and applied, for traces

	// Tests set these fields to replace the operating system. A server uses those of its node.
	FS          fsys.FS
	Clock       clock.Clock
	Descriptors *descriptors.Pool
}
