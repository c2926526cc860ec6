package backups

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// catalog is the uploading member's list of the backup files and their states. The copy on the target may be older.
type catalog struct {
	writer string    // identifies this uploader; see record.Writers
	start  time.Time // when the uptime was 0, on the monotonic clock

	latest atomic.Pointer[archive.Catalog]

	// exclusive is held while the catalog is uploaded, backup files are deleted, or a named restore point is changed.
	// It guards the fields below.
	exclusive mutex
	stored    archive.Catalog // the last catalog that this uploader has stored
	newest    uint64          // the highest generation that may be on the target
}

// newCatalog returns the uploader's in-memory catalog of backup files, initialized from the one stored in s. uptime is
// how long backups have run in total, according to the cluster's replicated state.
func newCatalog(s *archive.Series, uptime time.Duration) *catalog {
	c := &catalog{writer: archive.NewWriter(), exclusive: newMutex()}
	c.latest.Store(new(s.Catalog))
	c.start = time.Now().Add(-max(uptime, s.Catalog.Uptime, 1))
	if len(s.Catalogs) > 0 {
		c.newest = s.Catalogs[0].Generation
	}
	return c
}

// uptime returns the total time for which backups have run, which is never 0; see archive.Catalog.Uptime.
func (c *catalog) uptime() time.Duration { return time.Since(c.start) }

// current returns the backup catalog with the latest state of each file. The caller must not modify its slices.
func (c *catalog) current() archive.Catalog {
	latest := *c.latest.Load()
	latest.Uptime = c.uptime()
	return latest
}

// setFiles replaces the catalog's files with those of s, which was listed at the given time.
func (c *catalog) setFiles(s *archive.Series, listed time.Time) {
	latest := s.NewCatalog()
	latest.Time = listed
	c.latest.Store(&latest)
}

// updateCatalog updates the backup catalog with the findings of the current maintenance pass, and tries to upload it.
func (m *maintainer) updateCatalog(ctx context.Context) {
	m.catalog.setFiles(m.files, m.listed)
	_ = m.step(ctx, taskCatalog, m.storeCatalog) // the record has the error
}

func (m *maintainer) storeCatalog(ctx context.Context) error {
	c := m.catalog
	return c.exclusive.do(ctx, func() error {
		// An unchanged catalog (list of backup files) is normally not uploaded again. Force the upload if the newest
		// catalog on the target is not the one that this member wrote last. That happens if this member's catalog was
		// deleted, or if the previous uploading member or a recovered copy of the cluster wrote one after it.
		if ids := m.files.Catalogs; m.rewriteCatalog || len(ids) == 0 || ids[0].Writer != c.writer || ids[0].Generation != c.newest {
			c.stored, m.rewriteCatalog = archive.Catalog{}, false
			for _, id := range ids {
				c.newest = max(c.newest, id.Generation)
			}
		}
		id, err := m.writeCatalog(ctx)
		if id != (archive.CatalogID{}) {
			m.files.Catalogs = slices.Insert(m.files.Catalogs, 0, id)
		}
		return err
	})
}

// storeLastCatalog updates the catalog of backup files once more before this member stops uploading, so that readers
// can detect the loss of the newest files. A failure is only logged, because a restore needs no catalog.
func (s *backups) storeLastCatalog(ctx context.Context) {
	u := s.uploader.Load()
	if u == nil || !u.isOpen() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout/2)
	defer cancel()
	err := u.catalog.exclusive.do(ctx, func() error {
		files, err := archive.ReadSeries(ctx, u.target, u.series)
		if err != nil || len(files.Catalogs) == 0 || files.Catalogs[0].Writer != u.catalog.writer {
			return err // another member may have taken over
		}
		u.catalog.setFiles(files, files.Catalog.Time)
		_, err = u.writeCatalog(ctx)
		return err
	})
	if err != nil {
		s.Log.Info("the backup catalog may not list the last files", "err", err)
	}
}

// writeCatalog writes the backup catalog and returns the new ID. If the catalog is unchanged, it writes nothing and
// returns the zero ID. catalog.exclusive must be locked.
func (u *uploader) writeCatalog(ctx context.Context) (archive.CatalogID, error) {
	c := u.catalog
	next := c.current()
	next.Holds, next.Grace, next.Encrypted = u.current().Holds, u.policy.grace, len(u.policy.Recipients) > 0
	next.Jumps, next.Safeguards = u.current().Jumps, true
	if !next.Exists() || c.stored.Exists() && slices.EqualFunc(next.Holds, c.stored.Holds, sameHold) &&
		next.Jumps.Equal(c.stored.Jumps) && slices.Equal(essentials(next), essentials(c.stored)) {
		return archive.CatalogID{}, nil
	}
	c.newest++ // the file may appear even after an error
	id := archive.CatalogID{Generation: c.newest, Writer: c.writer}
	if err := archive.WriteCatalog(ctx, u.target, u.series, id, next); err != nil {
		return archive.CatalogID{}, err
	}
	c.stored = next
	return id, nil
}

// essentials returns the catalog data that is compared to decide whether c must be uploaded again. It omits empty
// backup files and last-checked times, which change even in an idle cluster.
func essentials(c archive.Catalog) (files []archive.CatalogEntry) {
	for _, e := range c.Files {
		if f, _, _ := archive.ParseName(e.Name); !f.Empty() {
			e.Checked = 0
			files = append(files, e)
		}
	}
	return files
}
