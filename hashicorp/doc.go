// Package hashicorp runs an unchanged state machine of github.com/hashicorp/raft on muster.
//
// Pass a [Machine] to muster.Start, and use a [Raft] in place of raft.Raft. [Import] moves the data of a stopped
// cluster to muster, [Export] moves it back, and [Command] offers both on a command line.
// docs/library/hashicorp-raft.md has the steps, and lists what is not supported.
package hashicorp
