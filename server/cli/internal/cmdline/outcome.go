package cmdline

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/pflag"
)

// outcome records what a command has changed. If a command that was declared with [Changes] succeeds, it counts as
// having made a change, unless it sets Unchanged.
type outcome struct {
	changes    bool // see Changes
	mustChange bool

	// DryRun is set by a command that only shows what it would do.
	DryRun bool
	// Unchanged is set by a command that has found nothing to change, or in a dry run would find nothing.
	Unchanged bool
	// Already is the message of [Printer.AlreadySo], which the command prints in place of its confirmation.
	Already string
}

// Changes declares that the command with these flags changes something, and registers the flag --must-change.
func Changes(flags *pflag.FlagSet) {
	o := PrinterOf(flags)
	o.changes = true
	flags.BoolVar(&o.mustChange, "must-change", false, fmt.Sprintf("exit with %d if there is nothing to change", ExitUnchanged))
}

// AlreadySo marks the command as having changed nothing if exists is true, which means that the requested state existed
// already. format describes that state. exists must come from an up-to-date read, or from the cluster's response.
func (o *Printer) AlreadySo(exists bool, format string, args ...any) {
	if exists {
		o.Unchanged, o.Already = true, "nothing was changed: "+fmt.Sprintf(format, args...)
	}
}

// Finish completes the output of a command that has returned err, and returns the error with which the process ends.
// With --output json, it adds the outcome to the document that the command has printed. If there is no document, as
// after the lines of a stream, an error gets a line of its own.
func (o *Printer) Finish(err error) error {
	var fields struct {
		Changed     *bool    `json:"changed,omitempty"`
		DryRun      bool     `json:"dry_run,omitempty"`
		WouldChange *bool    `json:"would_change,omitempty"`
		Error       string   `json:"error,omitempty"`
		Hint        string   `json:"hint,omitempty"`
		ExitCode    ExitCode `json:"exit_code,omitempty"`
	}
	if o.DryRun {
		fields.Changed, fields.DryRun, fields.WouldChange = new(false), true, new(!o.Unchanged)
	} else if o.changes && (err == nil || ExitCodeOf(err) == ExitIncomplete) {
		fields.Changed = new(!o.Unchanged)
	}
	if err == nil && o.Unchanged && o.mustChange {
		err = &ExitError{Err: errors.New("there is nothing to change, and --must-change is set"), Code: ExitUnchanged}
	}
	if err != nil {
		fields.Error, fields.Hint = describe(err)
		fields.ExitCode = ExitCodeOf(err)
	}
	rest, added := o.held, CompactJSON(fields)
	if object, ok := bytes.CutSuffix(rest, []byte("\n}")); ok && len(added) > len("{}") {
		indented, _ := json.MarshalIndent(fields, "", "  ") // can't fail for this type
		rest = fmt.Appendf(nil, "%s,%s", object, indented[1:])
	} else if rest == nil && err != nil {
		rest = added
	}
	if o.ownJSON && rest != nil {
		fmt.Fprintf(o, "%s\n", rest)
	}
	return err
}
