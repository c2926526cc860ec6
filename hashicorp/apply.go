package hashicorp

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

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
func ApplyLog(ctx context.Context, node *muster.Node, log raft.Log) (_ Result, err error) {
	if log.AppendedAt, err = commandTime(ctx, node); err != nil {
		return Result{}, err
	}
	return toResult(node.Propose(ctx, Encode(log)))
}

// ApplyAll is like [ApplyLog] for many commands, which it applies in order. Use it in place of a loop that calls raft's
// Apply or ApplyLog and then waits for the futures. It returns outcomes and an error as [muster.Node.ProposeAll] does.
func ApplyAll(ctx context.Context, node *muster.Node, logs []raft.Log) ([]muster.Outcome[Result], error) {
	if len(logs) == 0 {
		return nil, nil
	}
	now, err := commandTime(ctx, node)
	if err != nil {
		return notApplied(len(logs), err), err
	}
	commands := make([][]byte, len(logs))
	for i, log := range logs {
		log.AppendedAt = now
		commands[i] = Encode(log)
	}
	proposed, _ := node.ProposeAll(ctx, commands) // the outcomes have the error too
	outcomes := make([]muster.Outcome[Result], len(logs))
	for i, o := range proposed {
		outcomes[i].Result, outcomes[i].Err = toResult(o.Result, o.Err)
		err = cmp.Or(err, outcomes[i].Err)
	}
	return outcomes, err
}

// notApplied returns the outcomes of n commands if the first was refused with err and the rest were skipped.
func notApplied(n int, err error) []muster.Outcome[Result] {
	outcomes := slices.Repeat([]muster.Outcome[Result]{{Err: muster.ErrSkipped}}, n)
	outcomes[0].Err = err
	return outcomes
}

// commandTime returns the value for raft.Log.AppendedAt.
func commandTime(ctx context.Context, node *muster.Node) (time.Time, error) {
	if now := node.CommandTime(ctx); !now.IsZero() {
		return now, nil
	}
	// No command time is available yet: there is no earlier command, and no quorum has confirmed this node's clock.
	// Wait until the node is ready, and try again.
	if err := node.Ready(ctx); err != nil {
		return time.Time{}, err
	}
	return node.CommandTime(ctx), nil
}

// toResult converts the return values of [muster.Node.Propose].
func toResult(value any, err error) (Result, error) {
	result, ok := value.(Result)
	if err == nil && !ok {
		err = errOtherMachine
	}
	return result, err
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
