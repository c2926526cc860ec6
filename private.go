package muster

import (
	"context"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/startup"
)

// init gives package private access to the parts of a node that only muster's server and commands use.
func init() {
	startup.Hooks.Options = func(config any) *startup.Options { return &config.(*Config).private }
	startup.Hooks.Node = func(n any) *node.Node { return n.(*Node).node() }
	startup.Hooks.Keyring = func(n any) *trust.Keyring { return n.(*Node).run.keyring }
	startup.Hooks.Inspect = func(ctx context.Context, n any) (any, error) { return n.(*Node).inspect(ctx) }
	startup.Hooks.AuthorityNode = func(authority any) any { return authority.(*Authority).node }
}
