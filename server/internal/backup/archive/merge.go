package archive

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sort"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// A merged file contains consecutive incremental backups, called its parts. They are copied byte for byte, because the
// members can't decrypt them.

// These limits decide which backup files are merged.
const (
	maxMergedBytes = 32 << 20
	maxMergedFiles = 1000
	// minRecentFiles is how many incremental backups must follow the newest full backup before they are merged.
	minRecentFiles = 100
	// minOlderFiles is how many incremental backups must lie between two full backups before they are worth merging.
	minOlderFiles = 16
)

// Mergeable returns groups of small backup files that [Merge] should combine, the newest group first. It uses only
// files for which usable returns true. A new group begins at each full backup, so that all changes in a merged file
// expire together.
//
// The same change is usually merged at most twice: once soon after its upload, and again after the next full backup.
func (s *Series) Mergeable(usable func(File) bool) (groups [][]File) {
	type group struct {
		files []File
		bytes int64
	}
	fullsBefore := func(f File) int {
		return sort.Search(len(s.Fulls), func(i int) bool { return s.Fulls[i].To.Seq >= f.To.Seq })
	}
	var all []*group
	byEnd, copies := map[journal.Position]*group{}, s.Copies(usable)
	var previous File           // the last file with entries
	exists := map[string]bool{} // a damaged merged file is not written again, because files are never replaced
	for i, f := range s.Changes {
		if f.Merged {
			exists[f.Name] = true
		}
		if rest := s.Changes[i+1:]; len(rest) > 0 && rest[0].From == f.From && usable(rest[0]) {
			continue // the upload was repeated, and the next file has these changes too
		}
		if f.Empty() {
			continue
		}
		// Don't merge across a backward clock jump. A merged file's name has only the last timestamp, which would hide
		// the jump.
		wentBack := f.To.Seq > previous.To.Seq && f.Time.Before(previous.Time)
		previous = f
		small := f.Size <= aheadBytes
		if f.Merged {
			small = f.Size <= maxMergedBytes/4 && fullsBefore(f) < len(s.Fulls)
		}
		if _, copied := copies[f.Name]; copied || !small || !usable(f) || wentBack {
			continue
		}
		g := byEnd[f.From]
		delete(byEnd, f.From)
		if g == nil || len(g.files) == maxMergedFiles || g.bytes+f.Size > maxMergedBytes ||
			fullsBefore(g.files[0]) != fullsBefore(f) {
			g = new(group)
			all = append(all, g)
		}
		g.files, g.bytes = append(g.files, f), g.bytes+f.Size
		byEnd[f.To] = cmp.Or(byEnd[f.To], g)
	}
	for _, g := range slices.Backward(all) {
		least := minOlderFiles
		if slices.ContainsFunc(g.files, func(f File) bool { return f.Merged }) {
			least = 2
		} else if fullsBefore(g.files[0]) == len(s.Fulls) && g.bytes < maxMergedBytes/2 {
			least = minRecentFiles
		}
		if len(g.files) >= least && !exists[mergedFile(s.Name, g.files).Name] {
			groups = append(groups, g.files)
		}
	}
	return groups
}

// Copies finds the backup files that are fully contained in a larger merged file, and maps each file's name to that
// merged file. It considers only the merged files that satisfy the predicate.
func (s *Series) Copies(intact func(File) bool) map[string]File {
	merged := slices.DeleteFunc(slices.Clone(s.Changes), func(f File) bool { return !f.Merged || !intact(f) })
	copies := map[string]File{}
	var longest File // of the merged files that begin at or before f, the one that ends last
	for _, f := range s.Changes {
		for ; len(merged) > 0 && merged[0].From.Seq <= f.From.Seq; merged = merged[1:] {
			if merged[0].To.Seq > longest.To.Seq {
				longest = merged[0]
			}
		}
		if f.Name != longest.Name && (f.To.Seq < longest.To.Seq || f.To == longest.To && !f.Empty()) {
			copies[f.Name] = longest
		}
	}
	return copies
}

// mergedFile describes the file that results from merging a group of backup files. The size is not set.
func mergedFile(series string, group []File) File {
	last := group[len(group)-1]
	f := File{Merged: true, From: group[0].From, To: last.To, Revision: last.Revision, Time: last.Time}
	f.Name = f.nameIn(series)
	return f
}

// Merge combines a group of backup files from [Series.Mergeable] into one file. It verifies each file that it reads;
// see [FailedFile]. It deletes nothing. The result has no Tag.
func Merge(ctx context.Context, t target.Target, series string, group []File) (File, error) {
	f := mergedFile(series, group)
	files, size := make([]junction, len(group)), int64(headerLen+trailerLen)
	for i := range group {
		files[i].file, size = &group[i], size+8+group[i].Size
	}
	ahead := startReadAhead(ctx, t, files)
	defer ahead.stop()

	h := headerOf(f)
	h.CRC = h.checksum(nil)
	out := bytes.NewBuffer(append(make([]byte, 0, size+bytes.MinRead), h.encode()...))
	for _, j := range files {
		if err := readFile(ctx, ahead, j.file, func(part *reader) error { return part.copyAsPart(out) }); err != nil {
			return File{}, err
		}
	}
	out.Write(Summary{}.encode())
	sum := sha256.Sum256(out.Bytes())
	out.Write(sum[:])
	f.Size = int64(out.Len())
	return f, t.Put(ctx, f.Name, out, f.Size)
}

// copyAsPart verifies the file that r has just opened, and appends its length and all its bytes to out.
func (r *reader) copyAsPart(out *bytes.Buffer) error {
	out.Write(binary.BigEndian.AppendUint64(nil, uint64(r.file.Size)))
	start := out.Len()
	out.Write(r.header.encode())
	out.Write(r.ageHeader)
	if _, err := out.ReadFrom(io.LimitReader(r, r.file.Size)); err != nil {
		return err
	}
	if _, err := r.finish(); err != nil {
		return err
	}
	trailer, _ := r.src.Peek(trailerLen) // finish has found it in the buffer
	out.Write(trailer)
	if int64(out.Len()-start) != r.file.Size {
		return damaged(r.file.Name, "its size has changed")
	}
	return nil
}

// errStop is returned by the callback of [readFile] if it needs no further parts.
var errStop = errors.New("no further parts are needed")

// eachPart calls the callback once for each part of a merged file, or once with r if the file is not merged. The parts
// share the file's name, but have their own checksums, so the parts before any damage stay readable.
func (r *reader) eachPart(read func(*reader) error) error {
	if !r.file.Merged {
		return read(r)
	}
	for at := r.file.From; at != r.file.To; {
		var start struct {
			Size   int64
			Header header
		}
		h := &start.Header
		if err := binary.Read(r, binary.BigEndian, &start); err != nil || h.From != at || h.To.Seq <= at.Seq {
			return cmp.Or(r.failed, damaged(r.file.Name, "the part after entry %d is missing", at.Seq))
		}
		f := File{From: h.From, To: h.To, Revision: h.Revision, Time: time.Unix(0, h.Time).UTC()}
		f.Name, f.Size, at = r.file.Name, start.Size, h.To
		rest := io.LimitReader(r, start.Size-headerLen)
		part, err := newReader(r.ctx, io.MultiReader(bytes.NewReader(h.encode()), rest), f)
		if err == nil {
			err = read(part)
		}
		if err == nil {
			_, err = io.Copy(io.Discard, rest)
		}
		if err != nil {
			return cmp.Or(r.failed, err)
		}
	}
	_, err := r.finish()
	return err
}
