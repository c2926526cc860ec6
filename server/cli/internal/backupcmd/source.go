package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/time/rate"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// This file and the other source*.go files read a backed-up state for a command. The command's flags select a series,
// which is the folder with the backups of one cluster, and a moment, which is the time or revision to restore.

// identityVariable is the environment variable that names a file of private keys if --identity is not given.
const identityVariable = "MUSTER_BACKUP_IDENTITY"

// Source gives a command access to the backups of one cluster (a series). It also holds the flags that select these
// backups, and the time or revision to restore (the moment).
type Source struct {
	Process *cmdline.Process
	Flags   *pflag.FlagSet

	Config     target.Config // without a location, the backups are read through the cluster
	identities []string
	at         string
	hold       string
	tempDir    string

	// Parse sets these fields, except for Moment.Revision and Moment.Seq, which flags set directly.
	Moment archive.Moment
	Keys   *archive.Keys

	// Open sets these fields.
	Target   target.Target
	Series   *archive.Series
	Name     string        // of the series, also if the target is the folder of the series
	Uploaded archive.Point // the newest state that the cluster has uploaded; zero with --from

	unreadable bool // FindSeries has left out a series that it can't read

	periods []period // the current series, and then the earlier ones
	used    int      // the index in periods that Target, Series, Name and Uploaded describe

	clockLead time.Duration // see archive.ReadOptions.ReaderAhead; set by AwaitMoment
}

// newSource returns a Source, and registers --from and the S3 flags.
func newSource(p *cmdline.Process, flags *pflag.FlagSet) *Source {
	b := &Source{Process: p, Flags: flags}
	flags.StringVar(&b.Config.Location, "from", "", "read this directory or s3://BUCKET/PREFIX directly, instead of through the cluster")
	addS3Flags(flags, &b.Config)
	return b
}

// WithKeys registers --identity.
func (b *Source) WithKeys() *Source {
	b.Flags.StringArrayVar(&b.identities, "identity", nil,
		"file with the private key of encrypted backups; may be repeated (env "+identityVariable+")")
	return b
}

// WithMoment registers the flags that select a restore point, such as --at.
func (b *Source) WithMoment() *Source {
	b.Flags.StringVar(&b.at, "at", "", "time of the state, such as '2026-12-01 10:04', 10:04 or '5m ago'; local unless it has a zone")
	b.Flags.Int64Var(&b.Moment.Revision, "at-revision", 0, "revision of the state, instead of --at")
	b.Flags.StringVar(&b.hold, "at-hold", "", "name under which the state is held, instead of --at")
	b.Flags.Uint64Var(&b.Moment.Seq, "at-position", 0, "position of the state in the backups, as a restore prints it for other machines")
	return b
}

// WithScratch registers --temp-dir.
func (b *Source) WithScratch() *Source {
	b.Flags.StringVar(&b.tempDir, "temp-dir", "", "directory in which the backup is unpacked while the command runs (default: TMPDIR)")
	return b
}

// Changed returns the subset of the named flags that were set on the command line.
func (b *Source) Changed(names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !b.Flags.Changed(name) })
}

// MomentFlags returns the names of the flags on the command line that select a restore point.
func (b *Source) MomentFlags() []string {
	return b.Changed("at", "at-revision", "at-hold", "at-position")
}

func (b *Source) s3Flags() []string {
	return b.Changed("s3-endpoint", "s3-region", "s3-path-style", "s3-ca-file")
}

// GivenFlag returns the name of a backup-only flag that the user has set, or "" if there is none.
func (b *Source) GivenFlag() string {
	return append(slices.Concat(b.MomentFlags(), b.s3Flags(), b.Changed("identity")), "")[0]
}

// Direct reports whether the command reads the backup storage directly (--from), rather than through a running
// cluster.
func (b *Source) Direct() bool { return b.Config.Location != "" }

// Parse checks the flags, and reads the private keys.
func (b *Source) Parse() (err error) {
	switch moment := b.MomentFlags(); {
	case b.Flags.Changed("from") && !b.Direct():
		return cmdline.Usagef("--from is empty")
	case !b.Direct() && len(b.s3Flags()) > 0:
		return cmdline.Usagef("--%s needs --from", b.s3Flags()[0])
	case len(moment) > 1:
		return cmdline.Usagef("--%s and --%s can't be used together", moment[0], moment[1])
	case b.Flags.Changed("at"):
		if b.Moment.Time, err = units.ParseTime(b.at, time.Now()); err != nil {
			return cmdline.WithHint(cmdline.Usagef("--at: %w", err), "For a revision, use --at-revision; for a hold, use --at-hold.")
		}
	case b.Flags.Changed("at-hold"):
		if b.hold == "" {
			return cmdline.Usagef("--at-hold is empty")
		}
	case len(moment) == 1 && b.Moment.Revision <= 0 && b.Moment.Seq == 0:
		return cmdline.Usagef("--%s must be greater than zero", moment[0])
	}
	if b.Direct() {
		if err := b.Config.Check(); err != nil {
			return cmdline.Usagef("--from: %w", err)
		}
	}
	if file := b.Process.Env[identityVariable]; file != "" && len(b.identities) == 0 && b.Flags.Lookup("identity") != nil {
		b.identities = []string{file}
	}
	if len(b.identities) > 0 {
		if b.Keys, err = archive.ReadKeys(b.identities...); err != nil {
			return cmdline.Usagef("--identity: %w", err)
		}
	}
	return nil
}

// Open lists the backup files, directly if --from is set and otherwise through the session s. It selects the series
// of the moment that the flags name. The caller must call Close even if Open fails.
func (b *Source) Open(ctx context.Context, s *client.Session) (err error) {
	if b.Direct() {
		err = b.openTarget(ctx)
	} else {
		err = b.openCluster(ctx, s)
	}
	if err != nil {
		return err
	}
	switch b.use(0); {
	case b.hold != "":
		i := b.periodOfHold(b.hold)
		if i < 0 {
			return cmdline.WithHint(fmt.Errorf("the series %s has no hold %q", b.Name, b.hold), "`muster backup list` shows the holds.")
		}
		b.use(i)
		h, _ := b.Series.Hold(b.hold)
		b.Moment = h.Moment()
	default:
		b.use(b.periodOf(b.Moment))
	}
	return nil
}

// openCluster lists the backup files through a member of the running cluster.
func (b *Source) openCluster(ctx context.Context, s *client.Session) error {
	st, err := s.BackupStatus(ctx)
	if err != nil {
		return err
	}
	if st.Series == "" {
		return cmdline.WithHint(errors.New("this cluster has taken no backups"), "To read those of another cluster, add --from TARGET.")
	}
	read := func(earlier string) (p period, err error) {
		remote := backups.Client{Admin: s.Reader(), Series: earlier}.Target(s.RequestTimeout())
		p.name, p.target = cmp.Or(earlier, st.Series), target.Waiting(remote, readOptions(b.Process).Wait)
		p.series, err = archive.ReadSeries(ctx, p.target, "")
		return p, err
	}
	current, err := read("")
	if refused, ok := errors.AsType[*admin.Error](err); ok && refused.Code == admin.CodePermissionDenied {
		return cmdline.WithHint(err, "Only the role root reads backups through the cluster. With --from TARGET, the command reads them itself.")
	} else if err != nil {
		return err
	}
	if current.series.Catalog.Holds = st.CurrentHolds(); st.Shipped != nil {
		current.uploaded = *st.Shipped
	}
	b.Series, b.periods = nil, []period{current}
	for _, e := range st.Earlier {
		p, err := read(e.Series)
		if err != nil { // go on with the series that were read so far
			b.warn(fmt.Errorf("the earlier series %s can't be read: %w", e.Series, err))
			break
		}
		p.end = cmp.Or(e.End, p.series.End()) // just after a recovery, the uploader has not yet recorded the end
		b.periods = append(b.periods, p)
	}
	return nil
}

// openTarget opens the location that --from names, chooses one cluster's backups there, and lists their files.
func (b *Source) openTarget(ctx context.Context) error {
	all, err := b.FindSeries(ctx)
	if err != nil {
		return err
	}
	lineage := archive.Lineage(all)
	// Ignore empty backup folders, such as that of a cluster whose first backup failed.
	if filled := lineage.Filled(); len(filled) > 0 {
		all = filled
	}
	// The newest state is in the series that has replaced all others.
	choices := all
	var earlier []archive.Earlier
	if newest, err := archive.Lineage(all).Newest(); err == nil {
		if line := lineage.Earlier(newest); !b.isAmbiguous(all, line) {
			all, earlier = []*archive.Series{newest}, line
		}
	}
	if len(all) > 1 || len(lineage.Nested()) > 0 || b.unreadable {
		// A series that contains others has no path of its own, so commands without --at read it, with a warning.
		if all[0].Name != "" || b.Flags.Lookup("at") != nil && len(b.MomentFlags()) == 0 {
			return b.errSeveralSeries(choices)
		}
		cmdline.Printf(b.Process.Err, "warning: this reads the series in %s itself. Its folder contains other series, which may be newer:",
			b.Config.Location)
		fmt.Fprintln(b.Process.Err, b.describeChoices(choices[1:]))
	}
	b.periods = []period{{name: path.Base(b.Location(all[0])), target: b.Target, series: all[0]}}
	for _, e := range earlier {
		b.periods = append(b.periods, period{name: e.Name, target: b.Target, series: e.Series, end: e.End})
	}
	return nil
}

// ListAll updates b.Series from a full listing of the backup storage, instead of trusting the catalog. It adds files
// that the catalog omits, and drops files that no longer exist.
func (b *Source) ListAll(ctx context.Context) error {
	series, err := b.Series.Complete(ctx, b.Target)
	if err == nil {
		b.Series = series
	}
	return err
}

func (b *Source) warn(err error) { cmdline.Printf(b.Process.Err, "warning: %v\n", err) }

// Close closes the backup storage, if it was opened.
func (b *Source) Close() {
	if b.Target != nil {
		b.Target.Close()
	}
}

// FindSeries returns the backup series at the --from location. A series is a folder with one cluster's backups. On
// success, there is at least one.
func (b *Source) FindSeries(ctx context.Context) (all []*archive.Series, err error) {
	defer func() { err = explainTarget(ctx, b.Config, err) }()
	if b.Target, err = target.Open(ctx, b.Config, readOptions(b.Process)); err != nil {
		return nil, err
	}
	switch all, err = archive.FindSeries(ctx, b.Target); {
	case err == nil && len(all) == 0:
		err = fmt.Errorf("there are no backups in %s", b.Config.Location)
	case err != nil && len(all) > 0 && (all[0].Name == "" || errors.Is(err, fs.ErrPermission)):
		cmdline.Printf(b.Process.Err, "warning: a folder that may hold another series can't be read: %v\n", err)
		b.unreadable, err = errors.Is(err, archive.ErrUnreadableSeries), nil
	}
	return all, err
}

// Location returns the value of --from that selects the backup folder s.
func (b *Source) Location(s *archive.Series) string {
	if s.Name == "" {
		return b.Config.Location
	}
	return strings.TrimSuffix(b.Config.Location, "/") + "/" + s.Name
}

// NestedLocations returns a --from value for each backup series nested in the folder of s.
func (b *Source) NestedLocations(s *archive.Series) (locations []string) {
	for _, name := range s.Nested {
		locations = append(locations, b.Location(&archive.Series{Name: name}))
	}
	return locations
}

// Arguments returns the flags with which another command reads the same backups, quoted for a shell.
func (b *Source) Arguments() (args []string) {
	if b.Direct() {
		from := b.Location(b.Series)
		if abs, err := filepath.Abs(target.Config{Location: from}.Directory()); err == nil && b.Config.IsDirectory() {
			from = abs
		}
		args = append([]string{"--from", wording.ShellQuote(from)}, S3Arguments(b.Config)...)
	}
	for _, file := range b.identities {
		args = append(args, "--identity", wording.ShellQuote(file))
	}
	return args
}

// describeChoices lists the given backup series, each with its --from flag and the period that it covers.
func (b *Source) describeChoices(all []*archive.Series) (text string) {
	for _, s := range all {
		period := "nothing can be restored"
		if windows := s.Windows(); len(windows) > 0 {
			first, last := windows[0], windows[len(windows)-1]
			period = fmt.Sprintf("%s to %s, revisions %d to %d", cmdline.LocalTime(first.First.Time), cmdline.LocalTime(last.Last.Time),
				first.First.Revision, last.Last.Revision)
		}
		text += fmt.Sprintf("\n  --from %s\n      %s", cmdline.Escape(wording.ShellQuote(b.Location(s))), period)
		for _, nested := range b.NestedLocations(s) {
			text += fmt.Sprintf("\n  --from %s\n      a series inside of the previous one", cmdline.Escape(wording.ShellQuote(nested)))
		}
	}
	return text
}

func (b *Source) errSeveralSeries(all []*archive.Series) error {
	hint := "Choose one:" + b.describeChoices(all)
	if all[0].Name == "" {
		hint += "\nThe first contains the others. To restore it, add --at-revision with its last revision."
	}
	return cmdline.WithHint(cmdline.Usagef("%s has several series of backups, and muster does not guess which one you mean",
		b.Config.Location), hint)
}

// readOptions returns the options for reading the backup storage directly. With them, the command waits and retries
// while the storage is unavailable.
func readOptions(p *cmdline.Process) target.Options {
	notices := &rate.Sometimes{Interval: time.Second / 2} // several files may be read at a time
	return target.Options{Wait: func(message string) {
		notices.Do(func() { cmdline.Printf(p.Err, "%s\n", message) })
	}}
}

// explainTarget improves the error from a failed search for backups at location c. If the location holds some other
// kind of muster data, the returned error says which kind. Otherwise it returns err unchanged.
func explainTarget(ctx context.Context, c target.Config, err error) error {
	if err == nil || ctx.Err() != nil || !c.IsDirectory() { // after a timeout, the directory may hang
		return err
	}
	return filekind.Explain(err, fsys.OS, c.Directory(), filekind.Series, filekind.Target)
}
