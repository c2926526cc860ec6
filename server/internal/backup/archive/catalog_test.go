package archive

import (
	"context"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// pagedTarget counts the pages that S3 would list.
type pagedTarget struct {
	target.Target
	pages int
}

func (p *pagedTarget) ReadDir(ctx context.Context, folder, after string, limit int) (target.Page, error) {
	page, err := p.Target.ReadDir(ctx, folder, after, limit)
	p.pages += 1 + (len(page.Files)-1)/pageFiles
	return page, err
}

func TestACatalogSavesListingOldFiles(t *testing.T) {
	depth.NoRace(t)
	d, seq := newFolder(t), uint64(0)
	add := func(n int, offset time.Duration) {
		for range n {
			f := File{From: journal.Position{Seq: seq}, To: journal.Position{Seq: seq + 1}, Revision: 1}
			f.Time = epoch.Add(time.Duration(seq)*time.Second + offset)
			d.write(f.nameIn("s"), nil)
			seq++
		}
	}
	add(1, 365*24*time.Hour) // from a wrong clock
	add(3*pageFiles, 0)
	c := must(ListSeries(t.Context(), d, "s", Catalog{})).NewCatalog()
	c.Time = epoch.Add(time.Duration(seq) * time.Second)
	ids := []CatalogID{{17, NewWriter()}, {9, NewWriter()}}
	for _, id := range ids {
		must(0, WriteCatalog(t.Context(), d, "s", id, c))
	}
	add(5, 0)
	want := must(ListSeries(t.Context(), d, "s", Catalog{})).Changes
	read := func(pages int) *Series {
		t.Helper()
		counted := &pagedTarget{Target: d}
		s := must(ReadSeries(t.Context(), counted, "s"))
		if !slices.Equal(s.Changes, want) || !slices.Equal(s.Catalogs, ids) || counted.pages != pages {
			t.Fatalf("%d of %d files from %d pages, with the catalogs %v", len(s.Changes), len(want), counted.pages, s.Catalogs)
		}
		return s
	}
	quick := read(5)
	must(0, os.Truncate(d.path(ids[0].NameIn("s")), 100))
	read(5)
	must(0, os.Truncate(d.path(ids[1].NameIn("s")), 0))
	read(8)

	d.remove(want[2000])
	if s := must(quick.Complete(t.Context(), d)); !slices.Equal(s.Missing, want[2000:2001]) {
		t.Errorf("the missing files are %+v", s.Missing)
	}
}

func TestMissingOldestChangesAreAGapUnlessTheyHaveExpired(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	oldest := c.shipFiles(1)[0]
	c.full()
	c.shipFiles(1)
	s := c.series()
	c.remove(oldest)
	for expired, gaps := range []int{1, 0} {
		s.Changes[0].Expired = time.Duration(expired)
		got := must(ListSeries(t.Context(), c, s.Name, s.NewCatalog()))
		if len(Gaps(got.Windows())) != gaps || len(got.Missing) != gaps {
			t.Errorf("expired: %d; the windows are %+v", expired, got.Windows())
		}
	}
}
