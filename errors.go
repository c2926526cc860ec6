package muster

import (
	"fmt"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/datadir"
)

// Errors of this package. Compare them with errors.Is. Their texts contain details and may
// change.
var (
	// ErrUnknownOutcome means that no response came in time. The request may have taken effect, and may still do so
	// later. Retry it only if it is idempotent.
	ErrUnknownOutcome = live.ErrUnknownOutcome

	// ErrSkipped is the outcome of a command that [Node.ProposeAll] has not applied, because an earlier command has
	// failed. The command had no effect.
	ErrSkipped = live.ErrSkipped

	// ErrNotLeader means that no leader was available. The request had no effect.
	ErrNotLeader = live.ErrNotLeader

	// ErrOverloaded means that too many requests are waiting, or that the command could not be applied before its
	// deadline. The request had no effect.
	ErrOverloaded = live.ErrOverloaded

	// ErrDiskFull means that the disk of this member is full, or that a quota is used up. It also means that a command
	// would use the space that the members reserve to start and to take a snapshot; see [WithReserve]. The request
	// did not happen. The member accepts writes again when there is space.
	ErrDiskFull = live.ErrDiskFull

	// ErrTooFewCopies means that a member with data is down or behind, and [cluster.Policy.MinCopies] forbids
	// writes without it. The request did not happen.
	ErrTooFewCopies = live.ErrTooFewCopies

	// ErrApprovalHeld accompanies [ErrUnknownOutcome] from [Node.Approve] while a write waits for
	// the copies that [cluster.Policy.MinCopies] requires. The leader admits the node, and records the announcement
	// once that write is committed. If the leader changes before that, the announcement is lost.
	ErrApprovalHeld = live.ErrApprovalHeld

	// ErrWitness means that the request needs the state machine, but this node is a witness. The request had no effect.
	ErrWitness = live.ErrWitness

	// ErrStateDiffers means that this member's state differs from that of the majority; see [Node.CheckState]. Use
	// another member. The request had no effect, unless the error is also an ErrUnknownOutcome.
	ErrStateDiffers = compare.ErrWrong

	// ErrInCallback means that the state machine has called a method that would wait for the state machine, such as
	// Propose. The request did not happen, unless the error is also an ErrUnknownOutcome. That is possible the first
	// time, because the node detects the deadlock only after a heartbeat interval or two, when the command may already
	// be in the log.
	ErrInCallback = live.ErrInCallback

	// ErrNotMember means that this node is in no cluster yet. The error says what it waits for; see [WaitError].
	ErrNotMember = live.ErrNotMember

	// ErrRefused means that a membership change was refused. It did not happen.
	ErrRefused = live.ErrRefused

	// ErrRemoved means that this node was removed from its cluster for good.
	ErrRemoved = member.ErrRemoved

	// ErrStopped means that the node was closed or has failed; see Node.Err.
	ErrStopped = live.ErrStopped

	// ErrConfig means that the configuration is invalid, and that nothing was started. A node also stops with ErrConfig
	// instead of founding a cluster that anyone could join; see [Config.AllowUnauthenticated].
	ErrConfig = member.ErrConfig

	// ErrData means that the data directory can't be used, and was left unchanged. It may be in use, damaged or
	// incomplete, belong to another node, program, role or user, or require a feature that this program lacks. The
	// error may also match ErrRolledBack, ErrOldGeneration or [io/fs.ErrPermission]. A node also stops with ErrData
	// if, after a change to the program, replaying the log produces a different state.
	ErrData = recovery.ErrData

	// ErrNeedsRepair means that the node has stopped because it found damage that it can't repair while running, or
	// because it must join a cluster that [Recover] has re-formed. Call Start again with a new state machine: Start
	// either repairs the damage or returns another error. An error that matches ErrNeedsRepair also matches ErrData.
	ErrNeedsRepair = datadir.ErrNeedsRepair

	// ErrRolledBack means that other members have seen a later start of this node than its data directory records. The
	// disk was therefore restored to an older state, or copied, and may lack entries that the member acknowledged. The
	// directory can't be used again. Such an error is also an ErrData.
	ErrRolledBack = member.ErrRolledBack

	// ErrOldGeneration means that the cluster lost its majority and was re-formed without this
	// node (see ForceNew). The directory can't be used again. Such an error is also an ErrData.
	ErrOldGeneration = member.ErrOldGeneration

	// ErrDisk means that a write or sync failed, or that the disk was full when the node started.
	// The node has stopped. What it acknowledged before is kept.
	ErrDisk = recovery.ErrDisk

	// ErrStalled means that a node could not close its files because disk writes are hanging. The files stay open and
	// the data directory stays locked until the disk recovers or the process exits. As in a crash, no acknowledged
	// write is lost. The error also matches ErrDisk.
	ErrStalled = live.ErrStalled

	// ErrUnreachable means that there is no connection to the member that a request is for. The
	// request was not sent.
	ErrUnreachable = live.ErrUnreachable

	// ErrTooLarge means that a command is larger than Config.MaxCommandBytes, or that a request is too large for
	// [Node.Ask]. The operation had no effect.
	ErrTooLarge = live.ErrTooLarge
)

// AnswerError is the error that another member's [Config.Answer] returned.
type AnswerError struct {
	From cluster.NodeID // the member that responded
	Text string         // the text of its error
}

// Error implements error.
func (e *AnswerError) Error() string { return fmt.Sprintf("%s answers: %s", e.From, e.Text) }

// RefusedError is an [ErrRefused] with a code that says why the request was refused.
type RefusedError struct {
	Code   string // such as "catching_up"; docs/reference/why.md lists the codes
	Reason string // one sentence that says why, and what to do about it
}

// Error implements error.
func (e *RefusedError) Error() string { return fmt.Sprintf("%v: %s", ErrRefused, e.Reason) }

// Unwrap returns ErrRefused.
func (e *RefusedError) Unwrap() error { return ErrRefused }

// RefusalCode returns Code. Callers that can't import this type can ask for an interface with
// this method.
func (e *RefusedError) RefusalCode() string { return e.Code }
