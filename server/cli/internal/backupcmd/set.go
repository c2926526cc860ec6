package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// setTimeout is the default of --timeout for `muster backup set`. It leaves the members time to test their access to
// the backup location.
const setTimeout = time.Minute

func setCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set --to DIR|s3://BUCKET/PREFIX",
		Short: "Switch backups on, or change their settings",
		Long: `Switch backups on, or change their settings. A flag that is not given keeps its current
value, also after ` + "`muster backup off`" + `.

The command refuses a target that a running member can't write to, or that the members don't
share, as when one lacks a mount. With --separate-directories, one member that can write is enough.

A shorter --keep shows what expires. Those files stay for --grace, and are kept again if you
lengthen --keep in that time. --dry-run only shows them.

A directory and --s3-ca-file are paths on the members. Each member takes the credentials for
S3 from its own environment or files, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
The members refuse a target that their --backup-allow or --backup-to doesn't cover. Without
these flags, they refuse any S3 server but that of their environment.

Using --separate-directories or --s3-path-style=false
` + cmdline.PreventsDowngrade + `.`,
	}
	f := newSettingsFlags(cmd.Flags())
	dryRun := cmd.Flags().Bool("dry-run", false, "show the new settings and the backups that they would delete; change nothing")
	longCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		if err := f.parse(); err != nil {
			return cmdline.Usagef("%w", err)
		}
		st, err := s.Current(ctx, s.Backups().Status)
		if err != nil {
			return err
		}
		change, err := f.change(st.Settings)
		if err != nil {
			return err
		}
		// Equal settings are a change if they replace configured ones, or if --encrypt-to may end a problem.
		resolves := st.Configured || cmd.Flags().Changed("encrypt-to") && len(st.Problems) > 0
		s.AlreadySo(st.On && !resolves && change.Settings.Equal(st.Settings), "backups have these settings already")
		result := setResult{previous: st.Settings, dryRun: *dryRun}
		result.Expires, err = previewExpiry(ctx, s, st, change.Settings)
		if *dryRun {
			if err != nil {
				return err
			}
			s.DryRun = true
			result.Changed = backups.Changed{Done: cmp.Or(s.Already, "nothing was changed; the settings would be these"), Settings: change.Settings}
			return s.Print(result, result.print)
		}
		if err != nil { // the settings can be changed while the target is down
			cmdline.Printf(p.Err, "warning: can't show which backups expire: %v\n", err)
		}
		timeout := s.RequestTimeout()
		if !cmd.Flags().Changed("timeout") {
			timeout = max(timeout, setTimeout)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		changed, err := s.Backups().Change(ctx, change)
		if err != nil {
			return err
		}
		for _, warning := range changed.Warnings {
			cmdline.Printf(p.Err, "warning: %s\n", warning)
		}
		if change.Separate && !changed.Settings.Separate {
			return errors.New("backups are set, but the member runs release 0.6.0, which has no --separate-directories; " +
				"upgrade all members, and repeat the command")
		}
		changed.Done = cmp.Or(s.Already, changed.Done)
		result.Changed = changed
		return s.Print(result, result.print)
	})
	return cmd
}

// settingsFlags are the flags of `muster backup set`.
type settingsFlags struct {
	flags     *pflag.FlagSet
	given     backups.Settings
	encryptTo []string
}

// newSettingsFlags registers a flag for each setting. Its name is the setting's name in JSON, with hyphens.
func newSettingsFlags(all *pflag.FlagSet) *settingsFlags {
	flags := pflag.NewFlagSet("settings", pflag.ContinueOnError)
	flags.SortFlags = false
	defer all.AddFlagSet(flags)
	f := &settingsFlags{flags: flags}
	duration := config.Text("duration", units.ParseDuration)
	size := config.Kind[int64]{Name: "size", Parse: backups.ParseMaxPending, Format: units.FormatSize}
	flags.StringVar(&f.given.Location, "to", "", "target: a directory on the members, or s3://BUCKET/PREFIX")
	flags.BoolVar(&f.given.Separate, "separate-directories", false,
		"accept that the members don't share the directory; each backup is then lost with the member that took it")
	duration.Var(flags, &f.given.Every, "every", "time between two full backups (at first "+backups.DefaultEvery+")")
	config.Text("periods", archive.ParseKeep).Var(flags, &f.given.Keep, "keep",
		"how long every moment is kept, and then how long one backup per day (d), week (w) or other unit is kept "+
			"(at first "+backups.DefaultKeep+")")
	duration.Var(flags, &f.given.Grace, "grace",
		"running time for which an expired file stays on the target; may be 0s (at first "+backups.DefaultGrace+")")
	config.Text("duration", backups.ParseMaxLoss).Var(flags, &f.given.MaxLoss, "max-loss",
		"time within which a change is on the target, or off for full backups only (at first "+backups.DefaultMaxLoss+")")
	size.Var(flags, &f.given.MaxPending, "max-pending",
		"size of the compacted changes that may wait for the target; beyond it, the backups get a gap (at first 1GiB)")
	flags.StringSliceVar(&f.encryptTo, "encrypt-to", nil,
		"public key of age (age1...), or a file of such keys; may be repeated; none ends encryption")
	addS3Flags(flags, &f.given.Config)
	flags.StringVar(&f.given.SSE, "s3-sse", "", "server-side encryption: AES256 or aws:kms; none ends it")
	flags.StringVar(&f.given.SSEKeyID, "s3-sse-key-id", "", "KMS key for --s3-sse aws:kms; none selects the server's default key")
	return f
}

// parse checks the flags, and finishes the settings in f.given: it makes paths absolute and reads the encryption
// keys. It refuses empty values, which often come from unset shell variables.
func (f *settingsFlags) parse() (err error) {
	for _, name := range []string{"to", "every", "keep", "grace", "max-loss", "s3-sse", "s3-sse-key-id"} {
		if flag := f.flags.Lookup(name); flag.Changed && flag.Value.String() == "" {
			return fmt.Errorf("--%s is empty", name)
		}
	}
	if c := &f.given.Config; c.Location != "" && c.IsDirectory() {
		if err := (target.Config{Location: c.Location}).Check(); err != nil {
			return err
		}
		if c.Location, err = filepath.Abs(c.Directory()); err != nil {
			return err
		}
	}
	if f.given.CAFile != "" {
		if f.given.CAFile, err = filepath.Abs(f.given.CAFile); err != nil {
			return err
		}
	}
	if f.flags.Changed("encrypt-to") {
		if f.given.Recipients, err = readRecipients(f.encryptTo); err != nil {
			return fmt.Errorf("--encrypt-to: %w", err)
		}
	}
	return nil
}

// change returns the request that applies the given flags to the cluster's current settings.
func (f *settingsFlags) change(current backups.Settings) (c backups.Change, err error) {
	c = backups.Change{Settings: f.given, Only: []string{}}
	f.flags.VisitAll(func(flag *pflag.Flag) {
		if flag.Changed {
			c.Only = append(c.Only, strings.ReplaceAll(flag.Name, "-", "_"))
		}
	})
	if c.Location == "" && current.Location == "" {
		return c, cmdline.Usagef("--to is missing: give a directory, or s3://BUCKET/PREFIX")
	}
	if c.Settings, err = c.Apply(current); err != nil {
		return c, cmdline.Usagef("%w", err)
	}
	return c, c.CheckKeys()
}

// readRecipients returns the public keys that --encrypt-to names. The list is empty only for the value "none".
func readRecipients(values []string) (keys []string, _ error) {
	if slices.Equal(values, []string{"none"}) {
		return nil, nil
	}
	if len(values) == 0 || slices.Contains(values, "") || slices.Contains(values, "none") {
		return nil, errors.New("want public keys, or only the word none")
	}
	for _, value := range values {
		if _, err := os.Stat(value); err != nil && (strings.HasPrefix(value, "age1") || archive.HasPrivateKey(value)) {
			keys = append(keys, value)
			continue
		}
		text, err := textfile.ReadSettings(value)
		if err != nil {
			return nil, fmt.Errorf("want a public key (age1...) or a file of such keys: %w", err)
		}
		before := len(keys)
		for line := range strings.Lines(text) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				keys = append(keys, line)
			}
		}
		if len(keys) == before {
			return nil, fmt.Errorf("%s has no key", value)
		}
	}
	return keys, archive.CheckRecipients(keys)
}
