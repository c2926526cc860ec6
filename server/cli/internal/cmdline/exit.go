package cmdline

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/storage/fsys"
)

// ExitCode is an exit code of the process. Scripts rely on the numbers.
type ExitCode int

// The exit codes.
const (
	ExitOK         ExitCode = 0
	ExitFailed     ExitCode = 1
	ExitUsage      ExitCode = 2
	ExitRemoved    ExitCode = 3
	ExitUnknown    ExitCode = 4
	ExitData       ExitCode = 5
	ExitDisk       ExitCode = 6
	ExitOutput     ExitCode = 7
	ExitIncomplete ExitCode = 8
	ExitNo         ExitCode = 9
	ExitUnchanged  ExitCode = 10
)

// ExitMeanings describes the exit codes, in order.
var ExitMeanings = []string{
	ExitOK:      "success; serve and demo stopped because they were told to",
	ExitFailed:  "the command failed and changed nothing",
	ExitUsage:   "a flag, argument or setting is wrong",
	ExitRemoved: "this node was removed from its cluster for good; to use the machine again, start a new node with an empty data directory",
	ExitUnknown: "the outcome is unknown: no response arrived in time, and the change may have been made; check before you repeat it; " +
		"backup undo has perhaps written only some of the keys",
	ExitData: "the data directory or the pin file was refused: it is damaged beyond repair, in use, a copy, " +
		"an older state, or from before the cluster was re-formed; or it belongs to another node or cluster; " +
		"or it requires a feature that this release lacks; nothing in it was changed",
	ExitDisk:   "the disk failed, or was full at the start; the node stopped, and no acknowledged write is lost",
	ExitOutput: "the output could not be written; a change that the command has made stays in effect",
	ExitIncomplete: "the command has finished and its result can be used, but its source is known to lack data; " +
		"the JSON field missing lists that data",
	ExitNo:        "muster check says no: the cluster is not whole, the member must not be stopped now, or the check can't decide",
	ExitUnchanged: "there was nothing to change, and --must-change is set; without that flag, the code is 0",
}

// ExitError is an error with an exit code, and perhaps a hint about what to do next.
type ExitError struct {
	Err  error
	Code ExitCode
	Hint string // may have several lines
}

// Error implements error.
func (e *ExitError) Error() string { return e.Err.Error() }

// Unwrap returns the error without code and hint.
func (e *ExitError) Unwrap() error { return e.Err }

// Usagef returns an error for a wrong flag, argument or setting.
func Usagef(format string, args ...any) error {
	return &ExitError{Err: fmt.Errorf(format, args...), Code: ExitUsage}
}

// WithHint returns err with a hint about what to do next.
func WithHint(err error, hint string) error {
	return &ExitError{Err: err, Code: ExitCodeOf(err), Hint: hint}
}

// IfMissing returns an error with the code [ExitIncomplete], or nil if missing is empty. Each string describes data that
// a command, such as a restore, could not recover.
func IfMissing(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	err := errors.New("the command has finished, but its result lacks data")
	return &ExitError{Err: err, Code: ExitIncomplete, Hint: "Missing:\n  - " + strings.Join(missing, "\n  - ")}
}

// ExitCodeOf returns the exit code for an error.
func ExitCodeOf(err error) ExitCode {
	var own *ExitError
	var refused *admin.Error
	switch {
	case err == nil:
		return ExitOK
	case errors.As(err, &own):
		return own.Code
	case errors.Is(err, muster.ErrConfig):
		return ExitUsage
	case errors.Is(err, muster.ErrData), errors.Is(err, fsys.ErrNoAccess):
		return ExitData
	case errors.Is(err, muster.ErrDisk):
		return ExitDisk
	case errors.Is(err, muster.ErrRemoved):
		return ExitRemoved
	case errors.Is(err, muster.ErrUnknownOutcome):
		return ExitUnknown
	case errors.As(err, &refused) && refused.Outcome == admin.Unknown:
		return ExitUnknown
	case errors.As(err, &refused) && refused.Code == admin.CodeInvalid:
		return ExitUsage
	}
	return ExitFailed
}
