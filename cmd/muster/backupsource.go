package main

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/internal/etcd/target"
)

// identityVariable names a file with private keys, unless --identity is given.
const identityVariable = "MUSTER_BACKUP_IDENTITY"

// backupSource is the series of backups that a command reads, and the flags that select it and a moment in it.
type backupSource struct {
	app   *app
	flags *pflag.FlagSet

	config     target.Config // without a location, the backups are read through the cluster
	identities []string
	at         string
	tempDir    string

	// These are set by parse, except that flags write directly to moment.Revision and moment.Seq.
	moment archive.Moment
	keys   *archive.Keys

	// These are set by open.
	target target.Target
	series *archive.Series
	name   string // of the series, also if the target is the folder of the series
}

// newBackupSource registers --from and the flags for S3.
func (a *app) newBackupSource(flags *pflag.FlagSet) *backupSource {
	b := &backupSource{app: a, flags: flags}
	flags.StringVar(&b.config.Location, "from", "", "read this directory or s3://BUCKET/PREFIX directly, instead of through the cluster")
	addS3Flags(flags, &b.config)
	return b
}

// withKeys registers --identity.
func (b *backupSource) withKeys() *backupSource {
	b.flags.StringArrayVar(&b.identities, "identity", nil,
		"file with the private key of encrypted backups; may be repeated (env "+identityVariable+")")
	return b
}

// withMoment registers the flags that select a moment.
func (b *backupSource) withMoment() *backupSource {
	b.flags.StringVar(&b.at, "at", "", "time of the state, such as '2026-12-01 10:04', 10:04 or '5m ago'; local unless it has a zone")
	b.flags.Int64Var(&b.moment.Revision, "at-revision", 0, "revision of the state, instead of --at")
	b.flags.Uint64Var(&b.moment.Seq, "at-position", 0, "position of the state in the backups, as a restore prints it for other machines")
	return b
}

// withScratch registers --temp-dir.
func (b *backupSource) withScratch() *backupSource {
	b.flags.StringVar(&b.tempDir, "temp-dir", "", "directory in which the backup is unpacked while the command runs (default: TMPDIR)")
	return b
}

// changed returns those of the named flags that are on the command line.
func (b *backupSource) changed(names ...string) []string {
	return slices.DeleteFunc(names, func(name string) bool { return !b.flags.Changed(name) })
}

func (b *backupSource) momentFlags() []string { return b.changed("at", "at-revision", "at-position") }

func (b *backupSource) s3Flags() []string {
	return b.changed("s3-endpoint", "s3-region", "s3-path-style", "s3-ca-file")
}

// givenFlag returns the name of a flag on the command line that applies only to backups, or "".
func (b *backupSource) givenFlag() string {
	return append(slices.Concat(b.momentFlags(), b.s3Flags(), b.changed("identity")), "")[0]
}

// direct reports whether the command reads the target itself.
func (b *backupSource) direct() bool { return b.config.Location != "" }

// parse checks the flags, and reads the private keys.
func (b *backupSource) parse() (err error) {
	switch moment := b.momentFlags(); {
	case b.flags.Changed("from") && !b.direct():
		return exit.Usagef("--from is empty")
	case !b.direct() && len(b.s3Flags()) > 0:
		return exit.Usagef("--%s needs --from", b.s3Flags()[0])
	case len(moment) > 1:
		return exit.Usagef("--%s and --%s can't be used together", moment[0], moment[1])
	case b.flags.Changed("at"):
		if b.moment.Time, err = archive.ParseTime(b.at, time.Now()); err != nil {
			return exit.Usagef("--at: %w", err)
		}
	case len(moment) == 1 && b.moment.Revision <= 0 && b.moment.Seq == 0:
		return exit.Usagef("--%s must be greater than zero", moment[0])
	}
	if b.direct() {
		if err := b.config.Check(); err != nil {
			return exit.Usagef("--from: %w", err)
		}
	}
	if file := b.app.env[identityVariable]; file != "" && len(b.identities) == 0 && b.flags.Lookup("identity") != nil {
		b.identities = []string{file}
	}
	if slices.ContainsFunc(b.identities, isPrivateKey) {
		return exit.Usagef("--identity and %s take the name of a file, not the key itself", identityVariable)
	}
	if len(b.identities) > 0 {
		if b.keys, err = archive.ReadKeys(b.identities...); err != nil {
			return exit.Usagef("--identity: %w", err)
		}
	}
	return nil
}

// open lists the series. s is used only without --from. The caller calls close, also after an error.
func (b *backupSource) open(ctx context.Context, s *session) error {
	if !b.direct() {
		st, err := s.backupStatus(ctx)
		if err != nil {
			return err
		}
		if st.Series == "" {
			return exit.WithHint(errors.New("this cluster has taken no backups"), "To read those of another cluster, add --from TARGET.")
		}
		b.name, b.target = st.Series, backups.Client{Admin: s.Reader()}.Target(s.RequestTimeout())
		b.series, err = archive.ReadSeries(ctx, b.target, "")
		if refused, ok := errors.AsType[*admin.Error](err); ok && refused.Code == admin.CodePermissionDenied {
			return exit.WithHint(err, "Only the role root reads backups through the cluster. With --from TARGET, the command reads them itself.")
		}
		return err
	}
	all, err := b.findSeries(ctx)
	if err != nil {
		return err
	}
	// A series without files, such as that of a cluster whose first backup has failed, is not a choice.
	isEmpty := func(s *archive.Series) bool { return len(s.Fulls)+len(s.Changes) == 0 }
	if filled := slices.DeleteFunc(slices.Clone(all), isEmpty); len(filled) > 0 {
		all = filled
	}
	if len(all) > 1 {
		return b.errSeveralSeries(all)
	}
	b.series, b.name = all[0], path.Base(b.location(all[0]))
	return nil
}

func (b *backupSource) close() {
	if b.target != nil {
		b.target.Close()
	}
}

// findSeries opens the target of --from, and returns its series. There is at least one.
func (b *backupSource) findSeries(ctx context.Context) (all []*archive.Series, err error) {
	if b.target, err = target.Open(ctx, b.config, target.Options{}); err != nil {
		return nil, err
	}
	if all, err = archive.FindSeries(ctx, b.target); err == nil && len(all) == 0 {
		err = fmt.Errorf("there are no backups in %s", b.config.Location)
	}
	return all, err
}

// location returns the value of --from that selects s.
func (b *backupSource) location(s *archive.Series) string {
	if s.Name == "" {
		return b.config.Location
	}
	return strings.TrimSuffix(b.config.Location, "/") + "/" + s.Name
}

// arguments returns the flags with which another command reads the same series, quoted for a shell.
func (b *backupSource) arguments() (args []string) {
	if b.direct() {
		from := b.location(b.series)
		if abs, err := filepath.Abs(target.Config{Location: from}.Directory()); err == nil && b.config.IsDirectory() {
			from = abs
		}
		args = append([]string{"--from", shellWord(from)}, s3Arguments(b.config)...)
	}
	for _, file := range b.identities {
		args = append(args, "--identity", shellWord(file))
	}
	return args
}

func (b *backupSource) errSeveralSeries(all []*archive.Series) error {
	hint := "Choose one:"
	for _, s := range all {
		period := "nothing can be restored"
		if windows := s.Windows(); len(windows) > 0 {
			first, last := windows[0], windows[len(windows)-1]
			period = fmt.Sprintf("%s to %s, revisions %d to %d", listedTime(first.First.Time), listedTime(last.Last.Time),
				first.First.Revision, last.Last.Revision)
		}
		hint += fmt.Sprintf("\n  --from %s\n      %s", escape(shellWord(b.location(s))), period)
	}
	return exit.WithHint(exit.Usagef("%s has %d series of backups, and muster does not guess which one you mean",
		b.config.Location, len(all)), hint)
}
