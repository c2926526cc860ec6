package archive

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// A restore or a quorum recovery begins a new series, so the backups of one cluster name are a tree of series. This
// file finds the series with the newest data, from what each [Origin] says. It never compares the times or
// revisions of two series.

// Lineage is the series on a target that belong, or may belong, to one cluster name. They are sorted by name.
type Lineage []*Series

// generatedName matches the result of [SeriesName]. The group is derived from the name of the cluster.
var generatedName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(.+)-[0-9a-f]{32}-[0-9a-f]{8}$`)
})

// hasSeriesName reports whether folder has a name of the form that clusters generate for their backup folders.
func hasSeriesName(folder string) bool { return generatedName().MatchString(path.Base(folder)) }

// FindLineage returns the series of the cluster with the given name. A series without an origin counts, unless the name
// of its folder shows that it is another cluster's, or it has no backups.
func FindLineage(ctx context.Context, t target.Target, cluster string) (Lineage, error) {
	all, err := findSeries(ctx, t, func(folder string) bool {
		m := generatedName().FindStringSubmatch(folder)
		return m == nil || m[1] == folderPrefix(cluster)
	}, func(folder string, err error) bool { // such as the recycle bin of a file server
		return folder != "" && !hasSeriesName(folder) && errors.Is(err, fs.ErrPermission)
	})
	return slices.DeleteFunc(all, func(s *Series) bool {
		return s.Origin == nil && s.isEmpty() || s.Origin != nil && s.Origin.Cluster != cluster
	}), err
}

// Filled returns l without the empty series. A series is empty if it has no backups, is not known to have lost any, and
// contains no other series.
func (l Lineage) Filled() Lineage { return slices.DeleteFunc(slices.Clone(l), (*Series).isEmpty) }

func (s *Series) isEmpty() bool { return len(s.Fulls)+len(s.Changes)+len(s.Missing)+len(s.Nested) == 0 }

// ID returns the name under which other series refer to s, even if its folder was renamed.
func (s *Series) ID() string { return cmp.Or(s.Origin, &Origin{Series: s.Name}).Series }

// End is the last journal position, revision and time in the files of a series. An idle cluster advances only Time.
type End struct {
	Seq      uint64    `json:"seq"`
	Revision int64     `json:"revision"`
	Time     time.Time `json:"time"`
}

// reaches reports whether e is at or after other, in both position and time.
func (e End) reaches(other End) bool { return other.Seq <= e.Seq && !other.Time.After(e.Time) }

// End returns the newest position and the latest time for which s has a file.
func (s *Series) End() (e End) {
	for f := range s.All {
		if e.Seq, e.Revision = max(e.Seq, f.To.Seq), max(e.Revision, f.Revision); f.Time.After(e.Time) {
			e.Time = f.Time
		}
	}
	return e
}

// Nested returns the folders of any series that are stored inside a series of l. These may have newer backups than l.
func (l Lineage) Nested() (folders []string) {
	for _, s := range l {
		folders = append(folders, s.Nested...)
	}
	return folders
}

// Names returns the folders of the series, as text for a message.
func (l Lineage) Names() string {
	var names []string
	for _, s := range l {
		names = append(names, cmp.Or(s.Name, "."))
	}
	return strings.Join(names, ", ")
}

// Newest returns the series that descends from all others in l, which must not be empty. It returns an error if the
// history forks: if two series have no descendant, or if a series has continued after it was replaced.
func (l Lineage) Newest() (*Series, error) {
	last := slices.DeleteFunc(slices.Clone(l), func(s *Series) bool {
		now := s.End()
		return slices.ContainsFunc(l, func(o *Series) bool {
			if o.Origin == nil {
				return false
			}
			then, replaced := o.Origin.Ancestors[s.ID()]
			return replaced && then.reaches(now)
		})
	})
	if len(last) == 1 {
		return last[0], nil
	}
	if len(last) == 0 { // the origins contradict each other
		last = l
	}
	return nil, fmt.Errorf("the history forks: none of the series %s continues all others", last.Names())
}

// Ancestors returns the value of [Origin.Ancestors] for a new series that replaces the named ones.
func (l Lineage) Ancestors(parents ...string) map[string]End {
	all := map[string]End{}
	replaced := slices.DeleteFunc(slices.Clone(l), func(s *Series) bool { return !slices.Contains(parents, s.ID()) })
	for _, s := range replaced {
		if s.Origin != nil {
			maps.Copy(all, s.Origin.Ancestors)
		}
	}
	for _, s := range replaced {
		all[s.ID()] = s.End()
	}
	return all
}

// NewestRevision returns the highest revision in s, and in the series of the same cluster name beside it. Clients may
// have seen them all. c is the configuration of t, with which NewestRevision opens the parent folder if t is s itself.
// It skips what it can't read, because a restore needs access only to its own series.
func (s *Series) NewestRevision(ctx context.Context, t target.Target, c target.Config, opt target.Options) (revision int64) {
	all := Lineage{s}
	if c.Location = parentOf(c); s.Origin != nil && s.Name == "" && c.Location != "" {
		if parent, err := target.Open(ctx, c, opt); err == nil {
			defer parent.Close()
			t = parent
		}
	}
	if s.Origin != nil {
		others, _ := FindLineage(ctx, t, s.Origin.Cluster)
		all = append(all, others...)
	}
	for _, series := range all {
		for f := range series.All {
			revision = max(revision, f.Revision)
		}
	}
	return revision
}

// CheckNewest returns an error if the files of s may not lead to the last state that its cluster has backed up.
func (s *Series) CheckNewest() error {
	switch {
	case s.Origin == nil:
		return fmt.Errorf("the series %s doesn't say whose it is: release 0.6.0 or earlier wrote it, or its file %s is lost",
			s.Name, originName)
	case s.Origin.Separate:
		return fmt.Errorf("the series %s may lack newer data: each member has written to a directory of its own", s.Name)
	case s.doubt() != "":
		return fmt.Errorf("the series %s is doubtful. Missing: %s", s.Name, s.doubt())
	case len(s.Fulls) == 0:
		return fmt.Errorf("the series %s is incomplete: it has no full backup", s.Name)
	}
	sums := map[uint64]uint64{}
	for f := range s.All {
		if sum, seen := sums[f.To.Seq]; seen && sum != f.To.Sum {
			return fmt.Errorf("the history forks: two copies of the cluster have written to the series %s", s.Name)
		}
		sums[f.To.Seq] = f.To.Sum
	}
	return nil
}

// LastWritten returns the file of s with the latest time. s must have a full backup.
func (s *Series) LastWritten() File {
	return slices.MaxFunc(slices.Concat(s.Fulls, s.Changes), func(a, b File) int { return a.Time.Compare(b.Time) })
}

// Order is an operator's permission to found an empty cluster. It is a file on the target, so every founder that finds
// it knows that it sees the right target.
type Order struct {
	Format int       `json:"format"`
	Time   time.Time `json:"time"`
	// Replaces lists the series of the cluster name that the target had. The order is void once there is another.
	Replaces []string `json:"replaces"`
}

// OrderLifetime is how long an order permits a founding. An order that was never used must not cause an empty cluster
// after a later loss.
const OrderLifetime = time.Hour

func orderName(cluster string) string {
	return fmt.Sprintf("%s-%.4x.start-empty", folderPrefix(cluster), sha256.Sum256([]byte(cluster)))
}

// WriteOrder writes an [Order] to t, which lets nodes found an empty cluster although t has the backups in l.
func (l Lineage) WriteOrder(ctx context.Context, t target.Target, cluster string, now time.Time) error {
	o := Order{Format: originVersion, Time: now.UTC(), Replaces: []string{}}
	for _, s := range l {
		o.Replaces = append(o.Replaces, s.ID())
	}
	return writeJSON(ctx, t, orderName(cluster), o)
}

// ReadOrder returns the order for a cluster name, whatever its age. It returns nil if there is none, or if l has a
// series that the order doesn't replace.
func (l Lineage) ReadOrder(ctx context.Context, t target.Target, cluster string) (*Order, error) {
	o, err := readJSON[Order](ctx, t, orderName(cluster))
	if o == nil || slices.ContainsFunc(l, func(s *Series) bool { return !slices.Contains(o.Replaces, s.ID()) }) {
		return nil, err
	}
	return o, nil
}

// DeleteOrder deletes the order for a cluster name.
func DeleteOrder(ctx context.Context, t target.Target, cluster string) error {
	return t.Delete(ctx, orderName(cluster))
}
