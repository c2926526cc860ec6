package backups

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// A clone, a cluster that runs on copies of the members' disks, has the same backup state as the original. It must
// neither write to the original's backup folder nor delete from it. So a cluster moves to a new folder in these cases:
//
//   - Its data directories are copies in another place. Such a clone never touches the original's folder.
//   - An unknown process has written a backup catalog. This detects clones of whole disks, even idle ones.
//   - A backup file has a state that this cluster never had. This detects clones that have written no catalog.

// diskID identifies the data directory of a member.
type diskID struct {
	Place uint32 `json:"place"` // checksum of the host name and the path
	Inode uint64 `json:"inode"` // 0: unknown
}

// isCopyOf reports whether the data directory d seems to be a copy of old: both its location (host name and path) and
// its inode differ. One difference is not enough, because a container gets a new host name with each start, and a
// replaced disk has new inodes.
func (d diskID) isCopyOf(old diskID) bool { return d.Place != old.Place && d.Inode != old.Inode }

// ownDisk returns the ID of this member's data directory.
func (s *backups) ownDisk() diskID {
	host, _ := os.Hostname() // the path alone is still useful
	dir, _ := filepath.Abs(s.DataDir)
	d := diskID{Place: crc32.ChecksumIEEE([]byte(host + ":" + dir))}
	if info, err := s.Files().Stat(s.DataDir); err == nil {
		d.Inode = fsys.Inode(info)
	}
	return d
}

// checkDisks detects a cluster that was cloned by copying its disks. It records the identity of each member's data
// directory. If all recorded directories have been replaced by copies, it starts a new backup series, so that the clone
// doesn't write into the backups of the original.
func (u *uploader) checkDisks(ctx context.Context) error {
	st := u.current()
	known, members := st.Disks, u.Node.Status()
	disks := map[cluster.NodeID]diskID{}
	for _, m := range withoutRemote(members.Members, members.Policy) {
		asking, cancel := context.WithTimeout(ctx, u.ElectionTimeout/2)
		if d, err := ask[diskID](asking, u.backups, m.ID, request{Disk: true}); err == nil {
			disks[m.ID] = d
		}
		cancel()
	}
	copies, originals := 0, 0
	for id, d := range disks {
		if old, ok := known[id]; ok && d.isCopyOf(old) {
			copies++
		} else if ok {
			originals++
		}
	}
	// A clone that was just recovered has a new series already. It only has to leave the original's series unchanged.
	cloned, justRecovered := copies > 0 && originals == 0, st.Cause == archive.Recovered && len(st.Writers) == 0
	if cloned && !justRecovered {
		return u.leaveSeries(ctx, "this cluster runs on copies of the data directories that wrote it")
	}
	for _, m := range members.Members {
		if old, ok := known[m.ID]; ok && disks[m.ID] == (diskID{}) {
			disks[m.ID] = old
		}
	}
	return u.update(ctx, func(e *edit) {
		if e.Disks = disks; cloned {
			e.Cause = archive.Copied
		}
	})
}

// checkWriters moves to a new backup folder if a clone of this cluster has written to the current one, s.
func (u *uploader) checkWriters(ctx context.Context, s *archive.Series, marker string) error {
	if err := u.readIndex(ctx); err != nil { // so that no file of this cluster is newer than the local journal
		return err
	}
	var foreign archive.File
	err := u.journal.View(ctx, func(ctx context.Context, v journal.View) (err error) {
		foreign, err = u.current().findForeign(ctx, v, s, marker)
		return err
	})
	if err != nil || foreign.Name == "" {
		return err
	}
	if u.isOpen() && len(s.Catalogs) > 0 && u.current().Epoch == u.epoch {
		// A running clone has begun to write to this cluster's backup folder. Both must move to new folders, so that
		// neither deletes the old backups. To make the clone move too, write a catalog (list of backup files) under a
		// new writer ID, which the clone won't recognize as its own.
		c := s.NewCatalog()
		c.Time, c.Holds = u.Clock.Now(), u.current().Holds
		id := archive.CatalogID{Generation: s.Catalogs[0].Generation + finalLead, Writer: archive.NewWriter()}
		if err := archive.WriteCatalog(ctx, u.target, u.series, id, c); err != nil {
			return err
		}
	}
	return u.leaveSeries(ctx, "another copy of this cluster has written "+foreign.Name)
}

// finalLead is added to the generation number of the last catalog (list of backup files) that a cluster writes to a
// backup series before leaving it. A clone of the cluster may still be writing catalogs to that series. The head start
// ensures that the clone's next listing shows the final catalog as the newest.
const finalLead = 1000

// leaveSeries moves the cluster's future backups to a new folder, and returns errReplaced to end this uploader.
func (u *uploader) leaveSeries(ctx context.Context, cause string) error {
	members := u.Node.Status()
	err := u.update(ctx, func(e *edit) {
		e.startSeries(newSeriesName(members), members, u.Clock.Now())
		e.Plain = false // the operator may have chosen encryption since the copy was made
		e.Left = fmt.Sprintf("the earlier backups and holds are in the series %s, which --from reads; "+
			"this cluster no longer changes that series, because %s", u.series, cause)
	})
	if err != nil {
		return err
	}
	u.Log.Warn("this cluster starts a new series of backups, and deletes nothing from the old one",
		"old", u.series, "cause", cause)
	return errReplaced
}

// maxWriters is how many recent uploader IDs the cluster remembers, so that it can recognize its own backup catalogs.
// IDs that still have a stored catalog are kept beyond this limit.
const maxWriters = 4

// addWriter registers a process that is about to write catalogs (lists of backup files) to the current backup folder,
// so that the cluster can tell its own catalogs from a clone's. It also registers the writers of the folder's existing
// catalogs, which the caller passes in.
func (r *backupRecord) addWriter(writer string, catalogs []archive.CatalogID) {
	known := r.Writers[r.Marker]
	if slices.Contains(known, writer) {
		return
	}
	known = append([]string{writer}, known[:min(len(known), maxWriters-1)]...)
	for _, id := range catalogs[:min(len(catalogs), 2*archive.KeptCatalogs)] {
		if !slices.Contains(known, id.Writer) {
			known = append(known, id.Writer)
		}
	}
	// If a backup folder is no longer in use, move its writer IDs to the key "".
	writers := map[string][]string{}
	for _, marker := range slices.Sorted(maps.Keys(r.Writers)) {
		all := r.Writers[marker]
		if !slices.Contains(slices.Collect(maps.Values(r.Markers)), marker) {
			marker, all = "", slices.Concat(all, writers[""])
		}
		writers[marker] = all[:min(len(all), maxUsed*maxWriters)]
	}
	writers[r.Marker], r.Writers = known, writers
}

// findForeign searches s for a backup file written by a clone of this cluster. Provided that v is up to date, such a
// file means that the members' disks were copied or rolled back.
//
// It returns the earliest file whose end position is not in v's history. If there is none, it returns the newest
// catalog if an unknown process wrote it. Otherwise it returns the zero File.
func (r *backupRecord) findForeign(ctx context.Context, v journal.View, s *archive.Series, marker string) (first archive.File, err error) {
	j := v.Journal()
	unmatched, last := map[journal.Position]archive.File{}, j.Start.Seq
	for f := range s.All {
		if f.To.Seq >= j.Start.Seq && f.To != j.Start {
			unmatched[f.To], last = *f, max(last, f.To.Seq)
		}
	}
	err = v.Entries(ctx, j.Start.Seq, min(last, j.End.Seq), func(e *journal.Entry) error {
		delete(unmatched, e.Position)
		return nil
	}, nil)
	for _, f := range unmatched {
		if first.Name == "" || f.To.Seq < first.To.Seq {
			first = f
		}
	}
	// Check that one of this cluster's processes wrote the newest catalog (list of backup files). Accept the writer IDs
	// recorded for any backup folder, because an operator may have copied the catalog from another one. If no writers
	// are recorded for this folder, skip the check: old records lack r.Writers.
	known := slices.Concat(slices.Collect(maps.Values(r.Writers))...)
	for _, id := range s.Catalogs {
		if id.Generation == s.Catalogs[0].Generation && len(r.Writers[marker]) > 0 && !slices.Contains(known, id.Writer) {
			first.Name = cmp.Or(first.Name, id.NameIn(s.Name))
		}
	}
	return first, err
}
