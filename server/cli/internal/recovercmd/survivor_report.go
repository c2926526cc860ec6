package recovercmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// notCompared returns the report for backups that could not be compared with the member.
func notCompared(cause error) BackupReport {
	return BackupReport{Verdict: Unchecked, Error: config.HideTokens(cause.Error())}
}

// suggestCommand sets c.Command for the verdict.
func (c *BackupReport) suggestCommand(member *muster.Inspection) {
	from := strings.Join(append([]string{"--from", wording.ShellQuote(c.Series.Location)}, backupcmd.S3Arguments(c.Series)...), " ")
	switch {
	case c.Verdict == Newer:
		if c.Encrypted {
			from += " --identity KEY-FILE"
		}
		c.Command = fmt.Sprintf("muster restore %s --name %s --cluster %s --data-dir NEW-DIR",
			from, wording.ShellQuote(member.Name), wording.ShellQuote(member.Cluster))
	case c.Verdict == Unchecked && c.Series.Location != "":
		c.Command = "muster backup list " + from
	}
}

// IsWarning reports whether a recovery may lose writes that the backups have.
func (c *BackupReport) IsWarning() bool {
	return c.Verdict == Newer || c.Verdict == Unchecked
}

// Print prints the result of comparing the member with the backups, and what the operator can do.
func (c *BackupReport) Print(w io.Writer) {
	switch c.Verdict {
	case noBackups:
		fmt.Fprintln(w, "This member knows of no backups.")
	case NotNewer:
		cmdline.Printf(w, "The backups have nothing that this member lacks: they end at revision %d, and this member at revision %d.\n",
			c.Newest.Revision, c.MemberRevision)
	case Newer:
		cmdline.Printf(w, "The backups have a newer state than this member: revision %d of %s. This member ends at revision %d.\n",
			c.Newest.Revision, cmdline.TimeWithUTC(c.Newest.Time.Local()), c.MemberRevision)
		if c.Newest.Revision <= c.MemberRevision {
			fmt.Fprintln(w, "It lacks changes without a revision, as of leases or users, or its last writes were never committed.")
		}
		cmdline.Printf(w, "A recovery loses the changes that only the backups have. To keep them, restore instead:\n  %s\n", c.Command)
	case Unchecked:
		cmdline.Printf(w, "Can't check whether the backups have writes that this member lacks: %s.\n", c.Error)
		if c.MemberRevision > 0 {
			cmdline.Printf(w, "This member has at least revision %d. Compare that with:\n  %s\n",
				c.MemberRevision, cmp.Or(c.Command, "muster backup list --from TARGET"))
		}
	}
}
