// Package exit defines how the muster command ends: its exit codes, and errors that
// carry an exit code or a hint for the user.
package exit

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
)

// Code is an exit code of the process. Scripts rely on the numbers.
type Code int

// The exit codes.
const (
	OK         Code = 0
	Failed     Code = 1
	Usage      Code = 2
	Removed    Code = 3
	Unknown    Code = 4
	Data       Code = 5
	Disk       Code = 6
	Output     Code = 7
	Incomplete Code = 8
)

// Meanings describes the exit codes, in order.
var Meanings = []string{
	OK:      "success; serve and demo stopped because they were told to",
	Failed:  "the command failed and changed nothing",
	Usage:   "a flag, argument or setting is wrong",
	Removed: "this node was removed from its cluster for good; to use the machine again, start a new node with an empty data directory",
	Unknown: "the outcome is unknown: no response arrived in time, and the change may have been made; check before you repeat it; " +
		"backup undo has perhaps written only some of the keys",
	Data: "the data directory or the pin file was refused: it is damaged beyond repair, in use, a copy, " +
		"an older state, or from before the cluster was re-formed; or it belongs to another node or cluster; " +
		"or it requires a feature that this release lacks; nothing in it was changed",
	Disk:   "the disk failed, or was full at the start; the node stopped, and no acknowledged write is lost",
	Output: "the output could not be written; a change that the command has made stays in effect",
	Incomplete: "the command has finished and its result can be used, but its source is known to lack data; " +
		"the JSON field missing lists that data",
}

// Error is an error with an exit code, and perhaps a hint about what to do next.
type Error struct {
	Err  error
	Code Code
	Hint string // may have several lines
}

// Error implements error.
func (e *Error) Error() string { return e.Err.Error() }

// Unwrap returns the error without code and hint.
func (e *Error) Unwrap() error { return e.Err }

// Usagef returns an error for a wrong flag, argument or setting.
func Usagef(format string, args ...any) error {
	return &Error{Err: fmt.Errorf(format, args...), Code: Usage}
}

// WithHint returns err with a hint about what to do next.
func WithHint(err error, hint string) error {
	return &Error{Err: err, Code: CodeOf(err), Hint: hint}
}

// IfMissing returns an error with the exit code Incomplete, or nil if missing is empty. Each string describes data that
// a command, such as a restore, could not recover.
func IfMissing(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	err := errors.New("the command has finished, but its result lacks data")
	return &Error{Err: err, Code: Incomplete, Hint: "Missing:\n  - " + strings.Join(missing, "\n  - ")}
}

// CodeOf returns the exit code for an error.
func CodeOf(err error) Code {
	var own *Error
	var refused *admin.Error
	switch {
	case err == nil:
		return OK
	case errors.As(err, &own):
		return own.Code
	case errors.Is(err, muster.ErrConfig):
		return Usage
	case errors.Is(err, muster.ErrData):
		return Data
	case errors.Is(err, muster.ErrDisk):
		return Disk
	case errors.Is(err, muster.ErrRemoved):
		return Removed
	case errors.Is(err, muster.ErrUnknownOutcome):
		return Unknown
	case errors.As(err, &refused) && refused.Outcome == admin.Unknown:
		return Unknown
	case errors.As(err, &refused) && refused.Code == admin.CodeInvalid:
		return Usage
	}
	return Failed
}
