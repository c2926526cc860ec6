// Package setting implements the precedence rules for cluster-wide settings.
//
// A value stored in the cluster overrides a member's configuration, so restarting a member never undoes a change made
// by a command. The configuration applies only if no value is stored. [Overrides] warns about overridden values. See
// docs/reference/settings.md for how each setting is stored.
package setting
