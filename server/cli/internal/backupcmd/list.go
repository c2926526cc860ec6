package backupcmd

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func listCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Show the periods that can be restored, and the full backups",
		Long: `Show the periods of which every moment can be restored, the gaps between them, the full
backups and the holds. Each time can be used with --at. Files that have expired can be
restored until their grace period ends. The series from before a recovery or a restore follow
the current one.

With --from, the command needs no cluster, and shows every series on the target. It goes by
the names of the files and the catalog; ` + "`muster backup verify`" + ` reads them.`,
	}
	source := newSource(p, cmd.Flags())
	return sourceCommand(source, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		listings, err := listBackups(ctx, s, source)
		if err != nil {
			return err
		}
		return s.Print(map[string]any{"series": listings}, func(w io.Writer) {
			for i, l := range listings {
				if i > 0 {
					fmt.Fprintln(w)
				}
				printListing(w, l)
			}
		})
	})
}

// listBackups describes the backups of the running cluster or, with --from, those of every cluster at that location.
func listBackups(ctx context.Context, s *client.Session, source *Source) (listings []backups.Listing, _ error) {
	if !source.Direct() {
		st, err := s.BackupStatus(ctx)
		if err != nil { // a wrong endpoint fails here, without retries
			return nil, err
		}
		if st.ReadOnly {
			cmdline.Printf(source.Process.Err, "warning: the cluster can't write; without a quorum, list with --from TARGET\n")
		}
		for _, e := range append([]backups.Earlier{{}}, st.Earlier...) {
			l, err := backups.Client{Admin: s.Reader(), Series: e.Series}.List(ctx, s.RequestTimeout())
			if err != nil {
				return nil, err
			}
			listings = append(listings, l)
		}
		return listings, nil
	}
	all, err := source.FindSeries(ctx)
	for _, series := range all {
		l := backups.NewListing(source.Config.Location, series, func(string) bool { return false })
		l.Series = path.Base(source.Location(series))
		listings = append(listings, l)
		if n := len(series.Missing); n > 0 {
			cmdline.Printf(source.Process.Err, "warning: %s lacks %s of its catalog; see `muster backup verify`\n",
				l.Series, units.Count(n, "file"))
		}
		nested := source.NestedLocations(series)
		if series.Name != "" && all[0].Name == "" {
			nested = append(nested, source.Location(series))
		}
		for _, location := range nested {
			cmdline.Printf(source.Process.Err, "warning: one series is inside of another; select it with --from %s\n", wording.ShellQuote(location))
		}
	}
	return listings, err
}

func printListing(w io.Writer, l backups.Listing) {
	cmdline.Field(w, "target", "%s", l.Target)
	cmdline.Field(w, "series", "%s", l.Series)
	cmdline.Field(w, "changes", "%s, %s", units.Count(l.ChangeFiles, "file"), units.Bytes(l.ChangesBytes))
	if l.Expired != (backups.Expiry{}) {
		cmdline.Field(w, "expired", "%s; %s", describeExpiry(l.Expired), describeGrace("deletion begins", l.Expired.GraceLeft))
	}
	fmt.Fprintln(w)
	printWindows(w, l.Windows)
	printHolds(w, l.Holds)
	if len(l.Fulls) == 0 {
		return
	}
	var rows [][]string
	for _, f := range l.Fulls {
		rows = append(rows, []string{cmdline.LocalTime(f.Time), fmt.Sprint(f.Revision), units.Bytes(f.Bytes), describeState(f)})
	}
	fmt.Fprintln(w)
	cmdline.Table(w, []string{"FULL BACKUP", "REVISION", "SIZE", ""}, rows)
}

// describeState returns a label for a full backup that is in an unusual state, or "".
func describeState(f backups.Listed) string {
	var notes []string
	if f.Damaged {
		notes = append(notes, "damaged")
	}
	if f.Archived {
		notes = append(notes, "archived")
	}
	if f.Locked {
		notes = append(notes, "expired; the target refuses to delete it")
	} else if f.Expired {
		notes = append(notes, describeGrace("expired; will be deleted", f.GraceLeft))
	}
	return strings.Join(notes, ", ")
}

// describeGrace appends a phrase such as "after 2h of running time" to a message. The duration is what remains of the
// grace period for expired backup files.
func describeGrace(what string, left time.Duration) string {
	if left > time.Hour {
		left = left.Round(time.Minute)
	}
	if left = left.Round(time.Second); left == 0 {
		return what + " as soon as possible"
	}
	return fmt.Sprintf("%s after %s of running time", what, units.FormatDuration(left))
}

func describeExpiry(e backups.Expiry) string {
	return fmt.Sprintf("%s and %s of changes (%s) from %s to %s", units.Count(e.Fulls, "full backup"),
		units.Count(e.ChangeFiles, "file"), units.Bytes(e.Bytes), cmdline.LocalTime(e.Oldest), cmdline.LocalTime(e.Newest))
}

func printHolds(w io.Writer, holds []backups.ListedHold) {
	if len(holds) == 0 {
		return
	}
	var rows [][]string
	for _, h := range holds {
		note := ""
		if h.Damaged {
			note = "its files are damaged or missing"
		}
		rows = append(rows, []string{h.Name, cmdline.LocalTime(h.Time), fmt.Sprint(h.Revision), note})
	}
	fmt.Fprintln(w)
	cmdline.Table(w, []string{"HOLD", "TIME", "REVISION", ""}, rows)
}

// printWindows prints the periods that can be restored, and the gaps between them.
func printWindows(w io.Writer, windows []archive.Window) {
	if len(windows) == 0 {
		fmt.Fprintln(w, "Nothing can be restored: there is no intact full backup.")
		return
	}
	var rows [][]string
	for i, window := range windows {
		if i > 0 && !windows[i-1].OnlyFull {
			length := window.First.Time.Sub(windows[i-1].Last.Time)
			rows = append(rows, []string{fmt.Sprintf("  (gap of %v)", roundGap(length))})
		}
		rows = append(rows, []string{
			cmdline.LocalTime(window.First.Time), cmdline.LocalTime(window.Last.Time),
			fmt.Sprintf("%d to %d", window.First.Revision, window.Last.Revision),
		})
	}
	cmdline.Table(w, []string{"RESTORABLE FROM", "UNTIL", "REVISIONS"}, rows)
	if i := slices.IndexFunc(windows, func(w archive.Window) bool { return !w.OnlyFull }); i > 0 {
		cmdline.Printf(w, "Before %s, only full backups can be restored: the changes have expired or were not shipped.\n",
			cmdline.LocalTime(windows[i].First.Time))
	}
}

// roundGap rounds the duration of a gap in the backups to seconds, or to milliseconds if it is short.
func roundGap(d time.Duration) time.Duration {
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}
