package serveflags

import (
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// AllowedTargets returns the backup locations that --backup-allow permits, for reading backups before a server runs.
func (f *Flags) AllowedTargets() (*target.Allowlist, error) {
	b := f.server.Backup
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
