// Package hashicorp runs an unchanged state machine of github.com/hashicorp/raft on muster.
//
// Pass a [Machine] to muster.Start, and call [Apply] in place of Raft.Apply. [Import] moves the data of a stopped
// cluster to muster, and [Export] moves it back. docs/hashicorp-raft.md has the steps, and lists what is not supported.
package hashicorp
