package backups

import (
	"context"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// openTarget opens a backup target if this member's allowlist permits it. Always open targets this way: the backup
// settings may have been accepted by another member, or before this member had an allowlist.
func (s *backups) openTarget(ctx context.Context, c target.Config, opt target.Options) (target.Target, error) {
	opt.FS = s.Files()
	opt.Allowed = s.allowed
	opt.Unreserved = func() int64 { return s.disk().Free }
	return open(ctx, c, opt)
}

// open is a variable so that tests can substitute fake S3 buckets.
var open = target.Open

// checkNewTarget returns an error unless a request may make c the cluster's target. r is the current record.
//
// An allowlist decides alone. Without one, the member uses whatever target the cluster has stored, so this check is
// what keeps a client from choosing the server that gets the member's S3 credentials. It is the same for all clients,
// because one that reaches an open port can make itself root.
func (s *backups) checkNewTarget(r *backupRecord, c target.Config) error {
	if s.allowed != nil {
		return s.allowed.CheckOnDisk(c)
	}
	if c == r.Settings.Config {
		return nil
	}
	var err error
	if s.mayMove(r) {
		err = target.AllowOnly(target.Config{Location: c.Location}, "by default, only the member's own S3 server").Check(c)
	} else {
		for _, t := range []target.Config{r.Settings.Config, s.configured} {
			if t.Location == "" {
				continue
			}
			if err = target.AllowOnly(t, "by default, only the present target "+t.Location).CheckOnDisk(c); err == nil {
				break
			}
		}
	}
	if err == nil {
		return nil
	}
	return wording.Errorf("%w; to allow this target, restart the members with it in {--backup-allow}", err)
}

// mayMove reports whether a request may choose any directory, and any bucket on the member's own S3 server.
func (s *backups) mayMove(r *backupRecord) bool {
	return s.allowed == nil && s.configured.Location == "" && (r.Movable || r.Settings.Location == "")
}
