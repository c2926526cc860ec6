package server

import (
	"cmp"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/statemachine"
)

// fs returns the file system of the server and its node.
func (c Config) fs() fsys.FS { return cmp.Or(private.Options(&c.Node).FS, fsys.OS) }

// machine returns the node's state machine.
func (c Config) machine(store *kv.Store) statemachine.Machine {
	if wrap := private.Options(&c.Node).WrapStore; wrap != nil {
		return wrap(store)
	}
	return store
}
