package main

import (
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/service/backups"
)

func (a *app) backupListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "Show the periods that can be restored, and the full backups",
		Long: `Show the periods of which every moment can be restored, the gaps between them, and the full
backups. Each time can be used with --at.

With --from, the command needs no cluster, and shows every series on the target. It goes by
the names of the files; ` + "`muster backup verify`" + ` reads them.`,
		Args: noArgs,
	}
	source := a.newBackupSource(cmd.Flags())
	return a.longBackupCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		s.local = source.direct()
		if err := source.parse(); err != nil {
			return err
		}
		listings, err := listBackups(ctx, s, source)
		if err != nil {
			return err
		}
		return s.print(map[string]any{"series": listings}, func(w io.Writer) {
			for i, l := range listings {
				if i > 0 {
					fmt.Fprintln(w)
				}
				printListing(w, l)
			}
		})
	})
}

// listBackups describes the cluster's series, or all series on the target of --from.
func listBackups(ctx context.Context, s *session, source *backupSource) (listings []backups.Listing, _ error) {
	if !source.direct() {
		ctx, cancel := s.Timeout(ctx)
		defer cancel()
		l, err := s.backups().List(ctx)
		return []backups.Listing{l}, err
	}
	defer source.close()
	all, err := source.findSeries(ctx)
	for _, series := range all {
		l := backups.NewListing(source.config.Location, series, func(string) bool { return false })
		l.Series = path.Base(source.location(series))
		listings = append(listings, l)
	}
	return listings, err
}

func printListing(w io.Writer, l backups.Listing) {
	printField(w, "target", "%s", l.Target)
	printField(w, "series", "%s", l.Series)
	printField(w, "changes", "%s, %s", event.Count(l.ChangeFiles, "file"), event.Bytes(l.ChangesBytes))
	fmt.Fprintln(w)
	printWindows(w, l.Windows)
	if len(l.Fulls) == 0 {
		return
	}
	var rows [][]string
	for _, f := range l.Fulls {
		at, note := f.Time.Local().Format(time.RFC3339), ""
		covers := func(w archive.Window) bool { return !f.Time.Before(w.First.Time) && !f.Time.After(w.Last.Time) }
		if i := slices.IndexFunc(l.Windows, covers); i >= 0 {
			at = timeIn(l.Windows[i], f.Time)
		}
		if f.Damaged {
			note = "damaged"
		}
		rows = append(rows, []string{at, fmt.Sprint(f.Revision), event.Bytes(f.Bytes), note})
	}
	fmt.Fprintln(w)
	table(w, []string{"FULL BACKUP", "#REVISION", "#SIZE", ""}, rows)
}

// printWindows prints the periods that can be restored, and the gaps between them.
func printWindows(w io.Writer, windows []archive.Window) {
	if len(windows) == 0 {
		fmt.Fprintln(w, "Nothing can be restored: there is no intact full backup.")
		return
	}
	var rows [][]string
	for i, window := range windows {
		if i > 0 {
			length := window.First.Time.Sub(windows[i-1].Last.Time)
			rows = append(rows, []string{fmt.Sprintf("  (gap of %v)", roundGap(length))})
		}
		rows = append(rows, []string{
			timeIn(window, window.First.Time), timeIn(window, window.Last.Time),
			fmt.Sprintf("%d to %d", window.First.Revision, window.Last.Revision),
		})
	}
	table(w, []string{"RESTORABLE FROM", "UNTIL", "REVISIONS"}, rows)
}

// roundGap rounds the length of a gap to seconds, or a short one to milliseconds.
func roundGap(d time.Duration) time.Duration {
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}

// timeIn formats t, which is in the window w, for --at. It rounds t to a whole second if that stays in w.
func timeIn(w archive.Window, t time.Time) string {
	for _, rounded := range []time.Time{t.Truncate(time.Second), t.Truncate(time.Second).Add(time.Second)} {
		if !rounded.Before(w.First.Time) && !rounded.After(w.Last.Time) {
			return rounded.Local().Format(time.RFC3339)
		}
	}
	return t.Local().Format(time.RFC3339Nano)
}
