package backupcmd

import (
	"context"
	"fmt"
	"io"
	"regexp"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// setResult is the result of `muster backup set`.
type setResult struct {
	backups.Changed
	Expires *backups.Preview `json:"expires,omitempty"` // nil: the retention stays as it is

	previous backups.Settings
	dryRun   bool
}

// previewExpiry predicts which backups the new settings would delete. It returns nil if the retention is unchanged.
func previewExpiry(
	ctx context.Context, s *client.Session, st backups.Status, next backups.Settings,
) (*backups.Preview, error) {
	old := st.Settings
	same := old.Keep == next.Keep && old.Grace == next.Grace
	if same || st.LastFull == nil || !next.HasAddressOf(old) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 3*s.RequestTimeout())
	defer cancel()
	var all archive.Lineage // the current series, and the earlier ones that the cluster prunes
	for _, e := range append([]backups.Earlier{{}}, st.Earlier...) {
		if e.Kept != "" {
			break
		}
		t := backups.Client{Admin: s.Reader(), Series: e.Series}.Target(s.RequestTimeout())
		series, err := archive.ReadSeries(ctx, t, "")
		if err == nil {
			series.Name = e.Series
			series.Origin, err = archive.ReadOrigin(ctx, t, "")
		}
		if err != nil {
			return nil, err
		}
		all = append(all, series)
	}
	p, err := backups.NewPreview(all[0], all.Earlier(all[0]), st, next)
	return &p, err
}

// preventsDowngrade reports whether release 0.6.0 lacks one of the backup settings.
func preventsDowngrade(s backups.Settings) bool { return s.Separate || s.IsVirtualHosted() }

// maxPreviewRows is the maximum number of expiring full backups listed in the text output.
const maxPreviewRows = 20

// monthsAsMinutes matches a value of --keep that ends in 0m to 24m. That means minutes, but the user probably meant
// months ("mo").
var monthsAsMinutes = regexp.MustCompile(`(^|,)\s*(1?[0-9]|2[0-4])m$`)

func (r setResult) print(w io.Writer) {
	cmdline.Printf(w, "%s\n\n", r.Done)
	printSettings(w, r.Settings, r.Series)
	if preventsDowngrade(r.Settings) && !preventsDowngrade(r.previous) {
		cmdline.Printf(w, "\nUsing these settings %s.\n", cmdline.PreventsDowngrade)
	}
	if keep := r.Settings.Keep; keep != r.previous.Keep && monthsAsMinutes.MatchString(keep) {
		cmdline.Printf(w, "\nIn --keep, m means minutes. For months, write %so.\n", keep)
	}
	p := r.Expires
	if p == nil {
		return
	}
	fmt.Fprintln(w)
	if p.Expiry == (backups.Expiry{}) {
		fmt.Fprintln(w, "No backup expires now because of this change. The retention applies again after each full backup.")
		return
	}
	cmdline.Field(w, "expiring", "%s; %s", describeExpiry(p.Expiry), describeGrace("deletion begins", p.GraceLeft))
	if len(p.Listed) > 0 {
		var rows [][]string
		for _, f := range p.Listed[:min(len(p.Listed), maxPreviewRows)] {
			rows = append(rows, []string{cmdline.LocalTime(f.Time), fmt.Sprint(f.Revision), units.Bytes(f.Bytes)})
		}
		if more := len(p.Listed) - len(rows); more > 0 {
			rows = append(rows, []string{fmt.Sprintf("  (and %d more)", more)})
		}
		fmt.Fprintln(w)
		cmdline.Table(w, []string{"EXPIRING FULL BACKUP", "REVISION", "SIZE"}, rows)
	}
	if !r.dryRun && p.GraceLeft > 0 && r.previous.Keep != r.Settings.Keep {
		cmdline.Printf(w, "\nTo keep them, run before then: muster backup set --keep %s\n", wording.ShellQuote(r.previous.Keep))
	}
}
