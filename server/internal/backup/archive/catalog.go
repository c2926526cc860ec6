package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// Health is the result of the last attempt to read a backup file.
type Health string

// These are the values of [Health].
const (
	Unchecked  Health = ""
	Intact     Health = "intact"
	Damaged    Health = "damaged"
	Missing    Health = "missing"
	Unreadable Health = "unreadable" // the target responds, but doesn't return this file
	Archived   Health = "archived"   // see target.ErrArchived
)

// Bad reports whether the backup file is damaged, missing or unreadable. A file in cold storage is not bad.
func (h Health) Bad() bool { return h == Damaged || h == Missing || h == Unreadable }

// State is what the [Catalog], the list of all backup files, records about one file. Times are values of
// Catalog.Uptime, a clock that advances only while backups run; 0 means never.
type State struct {
	Health  Health        `json:"health,omitempty"`
	Added   time.Duration `json:"added_ns,omitempty"`   // when a merged file was first found intact
	Checked time.Duration `json:"checked_ns,omitempty"` // when the file was last read back
	Expired time.Duration `json:"expired_ns,omitempty"` // when its grace period began
	Locked  bool          `json:"locked,omitempty"`     // the target has refused to delete the file
	// OnlyFull marks a full backup that has no incremental backups around it, because they expired or were disabled.
	OnlyFull bool `json:"only_full,omitempty"`
}

// Hold is a named restore point that does not expire.
type Hold struct {
	Name     string    `json:"name"`
	Position uint64    `json:"position"` // see Moment.Seq
	Revision int64     `json:"revision"`
	Time     time.Time `json:"time"`
	// Series is set if the restore point is in an earlier series, not the current one. It is empty in a catalog.
	Series string `json:"series,omitempty"`
}

// Moment returns a [Moment] that selects h's restore point.
func (h Hold) Moment() Moment { return Moment{Seq: h.Position} }

// Hold looks up a named restore point in the catalog of s.
func (s *Series) Hold(name string) (Hold, bool) {
	if i := slices.IndexFunc(s.Catalog.Holds, func(h Hold) bool { return h.Name == name }); i >= 0 {
		return s.Catalog.Holds[i], true
	}
	return Hold{}, false
}

// Catalog is an index of a cluster's backup files and their states. It saves readers from listing large folders, and
// tells the next uploading member which files must exist. A restore works without it. The zero value stands for a
// missing catalog.
type Catalog struct {
	Format int       `json:"format"`
	Time   time.Time `json:"time"` // when the listing began
	// Uptime is how long members have been backing up to this series, excluding downtime. Wall clock changes don't
	// affect it.
	Uptime time.Duration `json:"uptime_ns"`
	Grace  time.Duration `json:"grace_ns"`
	Holds  []Hold        `json:"holds,omitempty"`
	Jumps  Jumps         `json:"jumps,omitzero"`
	// Encrypted is set if the catalog's writer encrypts its backups. Release 0.4.0 never sets it.
	Encrypted bool `json:"encrypted,omitempty"`
	// Safeguards is set if the catalog's writer keeps the series' safeguards up to date. Release 0.6.0 never sets it.
	Safeguards bool `json:"safeguards,omitempty"`
	// Files lists the backup files, by names relative to the cluster's backup folder. It omits files that have been
	// merged into a larger, intact file.
	Files []CatalogEntry `json:"files"`
}

// CatalogEntry is a backup file in a [Catalog].
type CatalogEntry struct {
	target.File
	State
}

const (
	catalogVersion  = 1
	catalogFolder   = "catalog"
	maxCatalogBytes = 256 << 20 // about a million files
)

// Exists reports whether c is a catalog, and not the zero value.
func (c Catalog) Exists() bool { return c.Format != 0 }

// files returns the files of c, with names that are relative to the target.
func (c Catalog) files(series string) (files []File) {
	for _, e := range c.Files {
		if f, in, ok := ParseName(path.Join(series, e.Name)); ok && in == series {
			f.Size, f.Tag, f.State = e.Size, e.Tag, e.State
			files = append(files, f)
		}
	}
	return files
}

// NewCatalog returns a backup catalog with the files of s and their states. The caller sets the other fields.
func (s *Series) NewCatalog() Catalog {
	c, redundant := Catalog{Format: catalogVersion}, s.Redundant()
	for _, f := range slices.Concat(s.Fulls, s.Changes, s.Missing) {
		if !redundant[f.Name] {
			f.Name = strings.TrimPrefix(f.Name, s.Name+"/")
			c.Files = append(c.Files, CatalogEntry{f.File, f.State})
		}
	}
	return c
}

// SetCatalog copies the recorded state of each backup file from the catalog c to s. It sets s.Missing to the files that
// should exist according to c, but that s lacks. If a file was rewritten or has reappeared since c was made, its health
// is reset to Unchecked.
func (s *Series) SetCatalog(c Catalog) {
	listed := make(map[string]*File, len(s.Fulls)+len(s.Changes))
	for f := range s.All {
		listed[f.Name] = f
	}
	s.Catalog, s.Missing = c, nil
	for _, known := range c.files(s.Name) {
		switch f := listed[known.Name]; {
		case f != nil:
			f.State = known.State
			if known.Health == Missing || known.Size != f.Size || known.Tag != "" && known.Tag != f.Tag {
				f.Health = Unchecked
			}
		case !known.Empty() && known.Expired == 0:
			s.Missing = append(s.Missing, known)
		}
	}
	if len(s.Missing) > 0 { // the files may have been merged and deleted since c was made
		copies := s.withMissing().Copies(func(f File) bool { return !f.Health.Bad() })
		s.Missing = slices.DeleteFunc(s.Missing, func(f File) bool { return copies[f.Name].Merged })
	}
}

// CatalogID identifies a stored backup catalog. Each upload gets a new name, because a bucket may forbid overwrites.
type CatalogID struct {
	Generation uint64
	Writer     string // see NewWriter
}

// NewWriter returns a random ID for a process that writes backup catalogs.
func NewWriter() string { return randomHex(8) }

// NameIn returns the file name of the backup catalog in the folder series. Newer catalogs sort first, so the first page
// of a listing has the newest.
func (id CatalogID) NameIn(series string) string {
	return path.Join(series, catalogFolder, fmt.Sprintf("%016x-%s.json.zst", ^id.Generation, id.Writer))
}

var catalogName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([0-9a-f]{16})-([0-9a-f]{16})\.json\.zst$`)
})

// catalogsIn returns the IDs of the backup catalogs in files, newest first. The files must be sorted by name.
func catalogsIn(series string, files []target.File) (ids []CatalogID) {
	prefix := path.Join(series, catalogFolder) + "/"
	for _, f := range files {
		if base, ok := strings.CutPrefix(f.Name, prefix); ok {
			if fields := catalogName().FindStringSubmatch(base); fields != nil {
				inverted, _ := strconv.ParseUint(fields[1], 16, 64) // can't fail: it has 16 digits
				ids = append(ids, CatalogID{^inverted, fields[2]})
			}
		}
	}
	return ids
}

// WriteCatalog writes the catalog c to the backup target.
func WriteCatalog(ctx context.Context, t target.Target, series string, id CatalogID, c Catalog) error {
	z := newCompressor(true)
	defer z.release()
	var file bytes.Buffer
	z.zstd.Reset(&file)
	if err := cmp.Or(json.NewEncoder(z.zstd).Encode(c), z.zstd.Close()); err != nil {
		return err
	}
	return t.Put(ctx, id.NameIn(series), &file, int64(file.Len()))
}

// KeptCatalogs is the number of catalogs that a backup series keeps, in case the newest is damaged or is being read.
const KeptCatalogs = 2

// ReadCatalog returns the first readable backup catalog among ids, or the zero value. It returns an error only if the
// backup storage fails.
func ReadCatalog(ctx context.Context, t target.Target, series string, ids []CatalogID) (Catalog, error) {
	for _, id := range ids[:min(len(ids), KeptCatalogs)] {
		file, err := target.Read(ctx, t, id.NameIn(series), 0, maxCatalogBytes)
		if err != nil && !ConcernsOneFile(ctx, t, series, err) {
			return Catalog{}, err
		}
		if c, ok := decodeCatalog(file); ok {
			return c, nil
		}
	}
	return Catalog{}, nil
}

func decodeCatalog(file []byte) (c Catalog, ok bool) {
	d := new(decompressor).open(bytes.NewReader(file))
	text, err := io.ReadAll(io.LimitReader(d.r, maxCatalogBytes)) // this verifies zstd's checksum
	ok = cmp.Or(d.err, err) == nil && json.Unmarshal(text, &c) == nil && c.Format == catalogVersion
	return c, ok
}
