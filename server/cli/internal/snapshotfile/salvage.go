package snapshotfile

import (
	"fmt"
	"io"

	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/internal/salvage"
)

// SalvageProgress returns a function that prints how much of a stopped member's data is saved.
func SalvageProgress(p *process.Process) func(percent int) {
	progress := p.NewProgress()
	return func(percent int) { progress("saving: %d %%", percent) }
}

// PrintSalvage prints what was damaged, and what is missing.
func PrintSalvage(w io.Writer, r *salvage.Report) {
	list := func(title string, lines []string) {
		if len(lines) > 0 {
			output.Printf(w, "\n%s\n", title)
		}
		for _, line := range lines {
			output.Printf(w, "  - %s\n", line)
		}
	}
	output.Printf(w, "source: %s at log index %d, and the log up to index %d\n", r.From, r.FromIndex, r.Index)
	list("Damaged:", r.Damage)
	list("Missing:", r.Missing())
	if r.BetterCopy != "" {
		output.Printf(w, "\nThis member lacks acknowledged writes, which %s has. Keep the data directory of %[1]s.\n",
			r.BetterCopy)
		return
	}
	if r.Complete {
		fmt.Fprintln(w, "\nNothing is missing: every write that this member had is saved.")
	}
	if r.OtherMembers {
		fmt.Fprintln(w, "\nThe cluster had other members, which may have later writes.")
	}
}
