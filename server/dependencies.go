package server

import (
	"cmp"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/deps"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/statemachine"
)

// dependencies is the part of [Config] that only this module can set, with [deps.Of].
type dependencies = deps.Holder[serverDeps]

// serverDeps lists what tests replace in a server, besides the dependencies of its node. The zero value is valid.
type serverDeps struct {
	ClientNetwork muster.Network                       // replaces the operating system's network for client ports
	MemTableBytes int64                                // see kv.Options
	WrapStore     func(*kv.Store) statemachine.Machine // returns the node's state machine, in place of the store
}

// fs returns the file system of the server and its node.
func (c Config) fs() fsys.FS { return cmp.Or(deps.Of(&c.Node).FS, fsys.OS) }

// machine returns the node's state machine.
func (c Config) machine(store *kv.Store) statemachine.Machine {
	if wrap := deps.Of(&c).WrapStore; wrap != nil {
		return wrap(store)
	}
	return store
}
