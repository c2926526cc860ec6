// Package storehook lets a test change the stores that the server creates: their memory and their speed.
// The hooks travel in a context, as the file system of package fsys does.
package storehook

import (
	"context"

	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/statemachine"
)

// Hooks are the changes that a test makes. Either field may be nil.
type Hooks struct {
	// Options changes the options of a new store.
	Options func(*kv.Options)
	// Machine returns the state machine that the node gets in place of the store.
	Machine func(*kv.Store) statemachine.Machine
}

type contextKey struct{}

// NewContext returns a context that carries h.
func NewContext(ctx context.Context, h Hooks) context.Context {
	return context.WithValue(ctx, contextKey{}, h)
}

// Options returns opt with the changes that ctx carries.
func Options(ctx context.Context, opt kv.Options) kv.Options {
	if h, _ := ctx.Value(contextKey{}).(Hooks); h.Options != nil {
		h.Options(&opt)
	}
	return opt
}

// Machine returns the state machine for a store. Without a hook in ctx, that is the store itself.
func Machine(ctx context.Context, store *kv.Store) statemachine.Machine {
	if h, _ := ctx.Value(contextKey{}).(Hooks); h.Machine != nil {
		return h.Machine(store)
	}
	return store
}
