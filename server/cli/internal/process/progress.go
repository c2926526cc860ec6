package process

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/server/cli/internal/output"
)

// NewProgress returns a function that prints a line to standard error, at most once a
// second. It prints nothing in the first second.
func (p *Process) NewProgress() func(format string, args ...any) {
	printed := time.Now()
	return func(format string, args ...any) {
		if time.Since(printed) >= time.Second {
			printed = time.Now()
			output.Printf(p.Err, format+"\n", args...)
		}
	}
}

// NewStepProgress is like NewProgress, but doesn't print the same line twice in a row. It is for work that
// may take hours.
func (p *Process) NewStepProgress() func(format string, args ...any) {
	printed, last := time.Now(), ""
	return func(format string, args ...any) {
		if time.Since(printed) < time.Second {
			return
		}
		if line := fmt.Sprintf(format, args...); line != last {
			printed, last = time.Now(), line
			output.Printf(p.Err, "%s\n", line)
		}
	}
}
