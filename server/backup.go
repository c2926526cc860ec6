package server

import (
	"cmp"
	"time"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// Backup configures the cluster's backups; see docs/operate/backup.md. The settings belong to the cluster.
// When a member starts, it applies the fields that have changed since its last start, unless another member has
// applied the same change. `muster backup set` therefore stays in effect for all other fields. Clearing a field
// never ends encryption or shortens retention. The zero value changes nothing, and does not switch backups off.
type Backup struct {
	// To is the target: the absolute path of a directory, or s3://bucket/prefix. Credentials for S3 come
	// from the environment of each member.
	To string
	// SeparateDirectories says that each member may have a directory of its own at To. Each backup is then lost with
	// the member that took it. By default, the cluster reports a problem unless all members see the same directory.
	SeparateDirectories bool
	// S3Endpoint is the URL of an S3-compatible server. Default: the environment, or AWS.
	S3Endpoint string
	// S3Region is the region of the bucket. Default: from the environment, or as reported by the S3 server.
	S3Region string
	// S3PathStyle puts the bucket in the path of requests, not in the host name.
	S3PathStyle bool
	// S3VirtualHosted puts the bucket in the host name, unless S3PathStyle is set. Without either, the bucket is in the
	// host name for AWS, Google and Alibaba, and in the path for other servers.
	S3VirtualHosted bool
	// S3CAFile is a PEM file with the CA that signed the S3 server's certificate. It must exist on every member.
	S3CAFile string
	// S3SSE is the server-side encryption: "AES256" or "aws:kms". "none" clears it. Default: the bucket's setting.
	S3SSE string
	// S3SSEKeyID is the key for "aws:kms". "none" returns to the default, which is the server's own key.
	S3SSEKeyID string

	// Every is the time between two full backups. Default: 1 h.
	Every time.Duration
	// Keep is the retention policy. Default: "24h,7d,4w", which keeps every moment of 24 hours, one backup
	// for each of 7 days, and one for each of 4 weeks.
	Keep string
	// Grace is how long an expired backup file is kept before it is deleted, not counting the cluster's downtime. If it
	// is negative, expired files are deleted at once. Default: 24 h.
	Grace time.Duration
	// MaxLoss is the maximum delay before a write is backed up. If it is negative, only full backups are taken.
	// Default: 10 s.
	MaxLoss time.Duration
	// MaxPendingBytes limits how much compacted history the members keep for later upload while the backup target is
	// unavailable. Above the limit, that history is dropped and the backups have a gap. Default: 1 GiB.
	MaxPendingBytes int64
	// EncryptTo lists public keys of age (age-encryption.org). Any one of the matching private keys can
	// restore the backups. The single entry "none" ends encryption. Default: no encryption.
	EncryptTo []string

	// Allow restricts the backup targets that this member may use. Unlike the other fields, it applies to this member
	// only, and `muster backup set` can't override it. The single entry "none" forbids all targets.
	//
	// The default is To, and the target that the cluster has stored. If no member has ever had To or Allow, and release
	// 0.6.0 has stored no target, the default is any directory, and any bucket on the S3 server of the environment.
	//
	// An entry is an absolute directory path, s3://bucket/prefix or https://host:port/bucket/prefix, and covers
	// everything below it. An s3:// entry refers to the server in S3Endpoint, or else in the environment. If Allow is
	// set, S3CAFile is the only permitted CA file, and the S3 fields may be set even if To is empty.
	Allow []string

	// AutoRestore makes the founders restore the newest backups from To if none of them has data. It needs a name in
	// Node.Cluster. The first founding then needs `muster backup start-empty`. A server that has restored the backups
	// stops with [muster.ErrNeedsRepair], and must be started again. The field applies to this member only.
	AutoRestore bool
	// Identities lists files with the private keys that AutoRestore needs for encrypted backups.
	Identities []string
}

func (b Backup) target() target.Config {
	c := target.Config{Location: b.To, Endpoint: b.S3Endpoint, Region: b.S3Region, CAFile: b.S3CAFile}
	if b.S3PathStyle || b.S3VirtualHosted {
		c.PathStyle = target.PathStyleOf(b.S3PathStyle)
	}
	return c
}

// allowlist returns b.Allow in the form that the backup service takes. b must be valid.
func (b Backup) allowlist() *target.Allowlist {
	list, err := target.ParseAllowlist(b.Allow, b.target())
	if err != nil {
		return &target.Allowlist{} // allows nothing
	}
	return list
}

// settings returns b in the form that the backup service takes, or nil if b has no settings for the cluster.
func (b Backup) settings() *backups.Settings {
	text := func(d time.Duration) string {
		if d == 0 {
			return "" // the default
		}
		return units.FormatDuration(d)
	}
	s := &backups.Settings{
		Config: b.target(),
		Every:  text(b.Every), MaxLoss: text(b.MaxLoss),
		Keep: b.Keep, MaxPending: b.MaxPendingBytes, Recipients: b.EncryptTo,
		Grace: text(b.Grace), Separate: b.SeparateDirectories,
	}
	if b.Grace < 0 {
		s.Grace = "0s"
	}
	if b.MaxLoss < 0 {
		s.MaxLoss = backups.MaxLossOff
	}
	if b.To == "" && len(b.Allow) > 0 {
		s.Config = target.Config{} // the fields for S3 only say what Allow means
	}
	s.SSE, s.SSEKeyID = b.S3SSE, b.S3SSEKeyID
	if s.Equal(backups.Settings{}) {
		return nil
	}
	return s
}

func (b Backup) validate() error {
	allowed, err := target.ParseAllowlist(b.Allow, b.target())
	if err != nil {
		return invalid("{--backup-allow}: %w", err)
	}
	if s := b.settings(); s != nil {
		if err := cmp.Or(s.Check(), allowed.Check(s.Config)); err != nil {
			return invalid("backups ({--backup-to} and the like): %w", err)
		}
	}
	return nil
}
