package hashicorp

import (
	"bytes"
	"context"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/hashicorp/internal/store"
)

// Result is the result of a command, as in a raft.ApplyFuture.
type Result struct {
	Index, Term uint64 // of the raft.Log that the FSM got
	Response    any    // what this member's FSM returned, which may be an error
}

// Apply replicates a command and waits until this member's FSM has applied it. The node must run a [Machine], and ctx
// should have a deadline. Apply also works on followers, which forward the command to the leader. That is unsafe if the
// command depends on a read of the FSM or on a local lock; use [Raft.Apply] in that case.
//
// The errors are those of [muster.Node.Propose]. Like raft.ErrLeadershipLost, muster.ErrUnknownOutcome means that the
// command may have been applied. Any other error means that it was not.
func Apply(ctx context.Context, node *muster.Node, data []byte) (Result, error) {
	return ApplyLog(ctx, node, raft.Log{Data: data})
}

// ApplyLog is like [Apply], and also passes log.Extensions to the FSM. It ignores all fields but Data and Extensions.
func ApplyLog(ctx context.Context, node *muster.Node, log raft.Log) (Result, error) {
	if log.AppendedAt = node.CommandTime(ctx); log.AppendedAt.IsZero() {
		// No command time is available yet: there is no earlier command, and no quorum has confirmed this node's clock.
		// Wait until the node is ready, and try again.
		if err := node.Ready(ctx); err != nil {
			return Result{}, err
		}
		log.AppendedAt = node.CommandTime(ctx)
	}
	value, err := node.Propose(ctx, Encode(log))
	if err != nil {
		return Result{}, err
	}
	result, ok := value.(Result)
	if !ok {
		return Result{}, errOtherMachine
	}
	return result, nil
}

var errOtherMachine = fmt.Errorf("%w: the state machine of the node is not a hashicorp.Machine", muster.ErrUnknownOutcome)

// commandMagic is the prefix of every command that Encode returns. Its last byte is the format version.
const commandMagic = "\xffmusthc1"

// Encode encodes the Data, Extensions and AppendedAt of log as a command for a [Machine], to be passed to
// mustertest.TestMachine. Except in tests, set AppendedAt from Node.CommandTime.
func Encode(log raft.Log) []byte {
	b := append(make([]byte, 0, len(log.Data)+len(log.Extensions)+40), commandMagic...)
	return store.AppendLog(b, &raft.Log{Data: log.Data, Extensions: log.Extensions, AppendedAt: log.AppendedAt})
}

// decode reverses Encode. A command that did not come from Encode is returned whole, as log.Data. The result shares no
// memory with command, because an FSM may keep the result.
func decode(command []byte) (log *raft.Log, encoded bool) {
	log = new(raft.Log)
	body, ok := bytes.CutPrefix(command, []byte(commandMagic))
	if !ok || store.DecodeLog(body, log) != nil || log.Type != raft.LogCommand {
		return &raft.Log{Data: bytes.Clone(command)}, false
	}
	return log, true
}
