// Package setting has the rules for settings that a cluster stores for all its members.
//
// The value that the cluster has stored takes precedence over a member's configuration, so a restart never undoes
// a command. The configuration applies where the cluster has stored nothing. A member whose configuration is
// overridden says so with [Overrides]. docs/reference/settings.md lists what stores each setting.
package setting
