package archive

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// File describes a backup file. Except for the embedded structs, its fields are parsed from the file name.
type File struct {
	target.File
	State
	Full     bool             // a full backup; otherwise a file of changes
	Merged   bool             // a file of changes that contains several others; see Merge
	From, To journal.Position // of the states before and after the changes; equal in a full backup
	Revision int64            // at To
	// Time is when a full backup was taken. An incremental backup covers every write acknowledged before Time.
	Time time.Time
}

// nameTime is the layout of the time in the name of a backup file. It has no colon, which Windows forbids.
const nameTime = "20060102T150405.000000000Z"

// nameIn returns the name that f has in a backup series.
func (f File) nameIn(series string) string {
	start := fmt.Sprintf("%s_r%d_%d-%016x", f.Time.UTC().Format(nameTime), f.Revision, f.From.Seq, f.From.Sum)
	if f.Full {
		return path.Join(series, "full", start+".full")
	}
	kind := "changes"
	if f.Merged {
		kind = "merged"
	}
	return path.Join(series, kind, fmt.Sprintf("%s_%d-%016x.%s", start, f.To.Seq, f.To.Sum, kind))
}

// Empty reports whether f is a file of changes without entries.
func (f File) Empty() bool { return !f.Full && f.From == f.To }

// Point returns the restore point at the end of f.
func (f File) Point() Point { return Point{Position: f.To, Revision: f.Revision, Time: f.Time} }

// ParseName returns the backup file with this name, which is relative to the target, and the name of its series. ok is
// false unless muster could have written exactly this name.
func ParseName(name string) (f File, series string, ok bool) {
	folder, base := path.Split(name)
	series, _ = path.Split(strings.TrimSuffix(folder, "/"))
	series = strings.TrimSuffix(series, "/")
	fields := strings.Split(strings.TrimSuffix(base, path.Ext(base)), "_")
	if len(fields) < 3 || strings.Contains(series, "/") {
		return File{}, "", false
	}
	// Errors are ignored here, because a field that is not valid fails the comparison of the names below.
	f.Name, f.Full, f.Merged = name, len(fields) == 3, path.Ext(base) == ".merged"
	f.Time, _ = time.Parse(nameTime, fields[0])
	f.Revision, _ = strconv.ParseInt(strings.TrimPrefix(fields[1], "r"), 10, 64)
	f.From, f.To = parsePosition(fields[2]), parsePosition(fields[len(fields)-1])
	if !f.valid() || f.nameIn(series) != name {
		return File{}, "", false
	}
	return f, series, true
}

// valid reports whether the fields of f's name describe a possible backup file.
func (f File) valid() bool {
	fitsHeader := time.Unix(0, f.Time.UnixNano()).Equal(f.Time)
	return fitsHeader && f.Revision > 0 && (f.From == f.To && !f.Merged || f.From.Seq < f.To.Seq)
}

func parsePosition(text string) (p journal.Position) {
	seq, sum, _ := strings.Cut(text, "-")
	p.Seq, _ = strconv.ParseUint(seq, 10, 64)
	p.Sum, _ = strconv.ParseUint(sum, 16, 64)
	return p
}

// SeriesName returns a new, random name for a backup series of the cluster with this name and ID.
func SeriesName(cluster, id string) string {
	name := folderPrefix(cluster)
	if id = plainName(id, 32); id != "" {
		name += "-" + id
	}
	return name + "-" + randomHex(4)
}

// folderPrefix returns the form of a cluster's name with which its folders begin. Several names may have the same.
func folderPrefix(cluster string) string { return cmp.Or(plainName(cluster, 40), "muster") }

// plainName reduces text to at most limit lower-case letters, digits and hyphens.
func plainName(text string, limit int) string {
	words := strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9')
	})
	name := strings.Join(words, "-")
	return strings.TrimSuffix(name[:min(len(name), limit)], "-")
}

func randomHex(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // never fails
	return hex.EncodeToString(b)
}
