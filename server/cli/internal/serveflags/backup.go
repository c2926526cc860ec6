package serveflags

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func (f *Flags) registerBackup(set *pflag.FlagSet) {
	c := &f.Server.Backup
	set.StringVar(&c.To, "backup-to", "",
		"where the cluster keeps its backups: the absolute path of a directory, or s3://BUCKET/PREFIX; "+
			"give all members the same --backup flags; removing them doesn't switch backups off")
	set.BoolVar(&c.SeparateDirectories, "backup-separate-directories", false,
		"accept that the members don't share the directory of --backup-to; each backup is then lost with the member that took it; "+
			cmdline.PreventsDowngrade)
	set.StringSliceVar(&c.Allow, "backup-allow", nil,
		"the only targets that this member uses, whatever muster backup set says: directories, s3://BUCKET/PREFIX or "+
			"https://HOST:PORT/BUCKET/PREFIX, separated by commas; or none "+
			"(default: --backup-to and the cluster's present target; see docs/operate/backups/settings.md)")
	period(units.ParseDuration, false).Var(set, &c.Every, "backup-every",
		"time between two full backups, such as 30m or 1d (default "+backups.DefaultEvery+")")
	config.Text("periods", archive.ParseKeep).Var(set, &c.Keep, "backup-keep",
		"how long restore points are kept, as in muster backup set --keep (default "+backups.DefaultKeep+")")
	period(units.ParseDuration, true).Var(set, &c.Grace, "backup-grace",
		"running time for which an expired file stays on the target; may be 0s (default "+backups.DefaultGrace+")")
	period(backups.ParseMaxLoss, true).Var(set, &c.MaxLoss, "backup-max-loss",
		"longest time until a change is on the target; off takes only full backups (default "+backups.DefaultMaxLoss+")")
	size := config.Kind[int64]{Name: "size", Parse: backups.ParseMaxPending, Format: units.FormatSize}
	size.Var(set, &c.MaxPendingBytes, "backup-max-pending",
		"size of the changes that may wait for the target; above that, the backups get a gap (default 1GiB)")
	set.StringSliceVar(&c.EncryptTo, "backup-encrypt-to", nil,
		"public keys of age (age1...) to which backups are encrypted; separate several by commas; "+
			"only none ends encryption (default: no encryption)")
	set.BoolVar(&c.AutoRestore, "backup-auto-restore", false,
		"restore the newest backups from --backup-to if all founders have lost their data; needs --cluster, "+
			"and the first founding needs muster backup start-empty")
	set.StringSliceVar(&c.Identities, "backup-identity", nil,
		"files with the private keys with which --backup-auto-restore decrypts the backups; separate several by commas")
	set.StringVar(&c.S3Endpoint, "backup-s3-endpoint", "", "URL of the S3 server (default: from the environment, or AWS)")
	set.StringVar(&c.S3Region, "backup-s3-region", "", "region of the bucket (default: from the environment or the S3 server)")
	set.BoolVar(&c.S3PathStyle, "backup-s3-path-style", false, "true puts the bucket in the path of requests, false in the "+
		"host name (default: the host name for AWS, Google and Alibaba, otherwise the path); false "+cmdline.PreventsDowngrade)
	set.StringVar(&c.S3CAFile, "backup-s3-ca-file", "",
		"file with the certificate (PEM) of a private authority that signs the certificate of the S3 server")
	set.StringVar(&c.S3SSE, "backup-s3-sse", "", "server-side encryption: AES256 or aws:kms; only none ends it")
	set.StringVar(&c.S3SSEKeyID, "backup-s3-sse-key-id", "", "KMS key for aws:kms, or none (default: the server's own key)")
}

// virtualHosted reports whether --backup-s3-path-style is explicitly false.
func (f *Flags) virtualHosted() bool {
	return f.set.Changed("backup-s3-path-style") && !f.Server.Backup.S3PathStyle
}

// checkBackup returns an error if a backup flag is empty, or is given without --backup-to. Package server can't check
// that, because it can't tell an empty value from a flag that was not set.
func (f *Flags) checkBackup() error {
	var given []string
	f.set.Visit(func(flag *pflag.Flag) {
		describesAllowed := len(f.Server.Backup.Allow) > 0 && strings.HasPrefix(flag.Name, "backup-s3-")
		needsTarget := !slices.Contains([]string{"backup-to", "backup-allow", "backup-identity"}, flag.Name) && !describesAllowed
		if strings.HasPrefix(flag.Name, "backup-") && needsTarget {
			given = append(given, wording.OwnFlag(flag.Name))
		}
	})
	switch c := f.Server.Backup; {
	case f.set.Changed("backup-allow") && len(c.Allow) == 0:
		return wording.Errorf("{--backup-allow}: the list is empty; none allows no target")
	case c.To == "" && len(given) > 0:
		return wording.Errorf("%s: no backups are taken without {--backup-to}", strings.Join(given, ", "))
	case f.set.Changed("backup-encrypt-to") && len(c.EncryptTo) == 0:
		// An empty key may come from an unset shell variable, and must not turn encryption off.
		return wording.Errorf("{--backup-encrypt-to}: the key is empty")
	case f.set.Changed("backup-s3-sse") && c.S3SSE == "":
		return wording.Errorf("{--backup-s3-sse} is empty: want AES256, aws:kms or none")
	}
	return nil
}

// period returns a flag type for the durations in server.Backup. The flag accepts 0s only if canBeZero is set. It then
// stores -1, because a zero in server.Backup selects the default.
func period(parse func(string) (time.Duration, error), canBeZero bool) config.Kind[time.Duration] {
	read := func(text string) (time.Duration, error) {
		switch d, err := parse(text); {
		case err != nil || d > 0:
			return d, err
		case !canBeZero:
			return 0, errors.New("must be more than 0")
		case d < 0:
			return 0, errors.New("must not be negative")
		}
		return -1, nil
	}
	return config.Kind[time.Duration]{Name: "duration", Parse: read, Format: units.FormatDuration}
}

// AllowedTargets returns the backup locations that --backup-allow permits, for reading backups before a server runs.
func (f *Flags) AllowedTargets() (*target.Allowlist, error) {
	b := f.Server.Backup
	if f.set.Changed("backup-allow") && len(b.Allow) == 0 {
		return nil, wording.Errorf("{--backup-allow}: the list is empty")
	}
	own := target.Config{Endpoint: b.S3Endpoint, Region: b.S3Region, CAFile: b.S3CAFile}
	if f.virtualHosted() {
		own.PathStyle = target.BucketInHost
	}
	list, err := target.ParseAllowlist(b.Allow, own)
	if err != nil {
		return nil, wording.Errorf("{--backup-allow}: %w", err)
	}
	return list, nil
}
