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
		if _, err := s.backupStatus(ctx); err != nil { // a wrong endpoint fails here, without retries
			return nil, err
		}
		l, err := backups.Client{Admin: s.Reader()}.List(ctx, s.RequestTimeout())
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
		note := ""
		if f.Damaged {
			note = "damaged"
		}
		rows = append(rows, []string{listedTime(f.Time), fmt.Sprint(f.Revision), event.Bytes(f.Bytes), note})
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
		if i > 0 && !windows[i-1].OnlyFull {
			length := window.First.Time.Sub(windows[i-1].Last.Time)
			rows = append(rows, []string{fmt.Sprintf("  (gap of %v)", roundGap(length))})
		}
		rows = append(rows, []string{
			listedTime(window.First.Time), listedTime(window.Last.Time),
			fmt.Sprintf("%d to %d", window.First.Revision, window.Last.Revision),
		})
	}
	table(w, []string{"RESTORABLE FROM", "UNTIL", "REVISIONS"}, rows)
	if i := slices.IndexFunc(windows, func(w archive.Window) bool { return !w.OnlyFull }); i > 0 {
		printf(w, "Before %s, only full backups can be restored: the changes have expired or were not shipped.\n",
			listedTime(windows[i].First.Time))
	}
}

// roundGap rounds the length of a gap to seconds, or a short one to milliseconds.
func roundGap(d time.Duration) time.Duration {
	if d < time.Second {
		return d.Round(time.Millisecond)
	}
	return d.Round(time.Second)
}

// listedTime formats a time in whole seconds. Given to --at, the listed time of a full backup selects that backup.
func listedTime(t time.Time) string { return t.Local().Format(time.RFC3339) }
