package archive

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clusterapi "github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/backup/target"
)

func TestOlderSafeguardsReplaceNoNewerOnes(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	to := must(target.Open(ctx, target.Config{Location: dir}, target.Options{}))
	for _, step := range []struct {
		index         uint64
		keyring, want string
	}{{9, "first", "first"}, {10, "second", "second"}, {9, "first", "second"}, {10, "expired", "expired"}, {10, "expired", "expired"}} {
		err := WriteSafeguards(ctx, to, "s", clusterapi.Safeguards{Index: step.index, Voters: 1, Keyring: step.keyring})
		if got := must(NewestSafeguards(ctx, to, "s")); err != nil || got.Keyring != step.want || len(must(to.List(ctx, ""))) != 1 {
			t.Fatalf("after %+v: %+v in %v, %v", step, got, must(to.List(ctx, "")), err)
		}
	}
}

func TestRestoreReadsTheSafeguardsOfNeighbors(t *testing.T) {
	ctx, dir := t.Context(), t.TempDir()
	top := must(target.Open(ctx, target.Config{Location: dir}, target.Options{}))
	for _, series := range []string{"own", "beside", "own/inside"} {
		if err := WriteSafeguards(ctx, top, series, clusterapi.Safeguards{Voters: 1, Keyring: series}); err != nil {
			t.Fatal(err)
		}
	}
	os.MkdirAll(filepath.Join(dir, "foreign"), 0o700)
	os.WriteFile(filepath.Join(dir, "foreign", safeguardsFolder), nil, 0o600)
	read := func(location, series string) (*clusterapi.Safeguards, error) {
		c := target.Config{Location: location}
		return ReadSafeguards(ctx, must(target.Open(ctx, c, target.Options{})), &Series{Name: series}, c, target.Options{}, func(err error) { t.Error(err) })
	}
	for location, series := range map[string]string{dir: "own", filepath.Join(dir, "own") + "/": ""} {
		s := must(read(location, series))
		if slices.Sort(s.OtherKeyrings); s.Keyring != "own" || !slices.Equal(s.OtherKeyrings, []string{"beside", "own/inside"}) {
			t.Errorf("from %s: %+v", location, s)
		}
	}
	downgraded := &Series{Name: "own", Catalog: Catalog{Format: catalogVersion}}
	if s, err := ReadSafeguards(ctx, top, downgraded, target.Config{}, target.Options{}, nil); s != nil || err != nil {
		t.Errorf("after a release that doesn't update the file has continued the series: %+v, %v", s, err)
	}
	if s, err := read(dir, "earlier-release"); s != nil || err != nil {
		t.Errorf("without a file: %+v, %v", s, err)
	}
	for _, series := range []string{"beside", "own"} {
		name := filepath.Join(dir, must(listSafeguards(ctx, top, series))[0])
		os.WriteFile(name, []byte(`{"format":1,"safeguards":{"voters":1}}`), 0o600)
		if _, err := read(dir, "own"); !errors.Is(err, ErrDamaged) {
			t.Errorf("with damage in %s: %v", series, err)
		}
		os.Remove(name)
	}
}

// denying is a target that refuses to list one folder, or to open the files below one.
type denying struct {
	target.Target
	list, open string
}

func (d denying) ReadDir(ctx context.Context, folder, after string, limit int) (target.Page, error) {
	if folder == d.list {
		return target.Page{}, fs.ErrPermission
	}
	return d.Target.ReadDir(ctx, folder, after, limit)
}

func (d denying) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if strings.HasPrefix(name, d.open+"/") {
		return nil, fs.ErrPermission
	}
	return d.Target.Open(ctx, name, offset)
}

// Later backups may record that a cluster token was revoked. If a restore skipped them, the token would work again.
func TestRestoreFailsIfAnotherSeriesCannotBeRead(t *testing.T) {
	ctx := t.Context()
	top := must(target.Open(ctx, target.Config{Location: t.TempDir()}, target.Options{}))
	later := SeriesName("prod", strings.Repeat("a", 32))
	for _, folder := range []string{"own", later, "renamed", "recycle"} {
		if err := WriteSafeguards(ctx, top, folder, clusterapi.Safeguards{Voters: 1, Keyring: folder}); err != nil {
			t.Fatal(err)
		}
	}
	must(Mark(ctx, top, "renamed"))
	for _, c := range []struct {
		list, open string
		fails      bool
	}{
		{later + "/safeguards", later, true},
		{"-", later, true},
		{"-", "renamed/safeguards", true},
		{"recycle/safeguards", "recycle", false},
		{"", later, false}, // credentials for one prefix
	} {
		warned := false
		_, err := ReadSafeguards(ctx, denying{top, c.list, c.open}, &Series{Name: "own"}, target.Config{}, target.Options{},
			func(error) { warned = true })
		if (err != nil) != c.fails || warned == c.fails {
			t.Errorf("%+v: got %v, and a warning: %t", c, err, warned)
		}
	}
}
