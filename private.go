package muster

import "github.com/musterhq/muster/internal/startup"

// init gives package private access to the parts of a node that only muster's server and commands use.
func init() {
	startup.Hooks.Options = func(config any) *startup.Options { return &config.(*Config).private }
	startup.Hooks.Node = func(node any) *startup.Node { return node.(*Node).run }
	startup.Hooks.AuthorityNode = func(authority any) any { return authority.(*Authority).node }
}
