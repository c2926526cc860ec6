package backupcmd

import (
	"fmt"
	"io"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// salvageProgress returns a function that prints how much of a stopped member's data is saved.
func salvageProgress(p *cmdline.Process) func(percent int) {
	progress := p.NewProgress()
	return func(percent int) { progress("saving: %d %%", percent) }
}

// printSalvage prints the damage found in a stopped member's data. The caller reports lost data with cmdline.IfMissing.
func printSalvage(w io.Writer, r *snapshot.SalvageReport) {
	cmdline.Printf(w, "source: %s at log index %d, and the log up to index %d\n", r.From, r.FromIndex, r.Index)
	if len(r.Damage) > 0 {
		fmt.Fprintln(w, "\nDamaged:")
	}
	for _, line := range r.Damage {
		cmdline.Printf(w, "  - %s\n", line)
	}
	if len(r.Doubt) == 0 {
		fmt.Fprintln(w, "\nNothing is missing: every write that this member had is saved.")
	} else if r.Complete {
		fmt.Fprintln(w, "\nEvery write that this member had is saved.")
	}
}
