package archive

import (
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/kv/journal"
)

const (
	fullName    = "full/20261201T100000.000000005Z_r12_7-00000000000000ab.full"
	changesName = "changes/20261201T100000.000000005Z_r12_7-00000000000000ab_9-00000000000000cd.changes"
)

func TestNamesAreParsedStrictly(t *testing.T) {
	want := File{From: journal.Position{Seq: 7, Sum: 0xab}, To: journal.Position{Seq: 9, Sum: 0xcd}, Revision: 12, Time: epoch.Add(5)}
	want.Name = "s/" + changesName
	if got, series, ok := ParseName(want.Name); got != want || series != "s" || !ok {
		t.Errorf("got %+v in %q, %t; want %+v", got, series, ok, want)
	}
	for _, name := range []string{fullName, changesName} {
		if f, series, ok := ParseName(name); !ok || series != "" || f.Full != (name == fullName) {
			t.Errorf("%s: got %+v in %q, %t", name, f, series, ok)
		}
		foreign := []string{name + ".bak", name + "~", name + "/", "/" + name, "a/b/" + name, "s//" + name, "x" + name}
		for _, change := range [][2]string{
			{"/", "/."}, {"/", "/old/"}, {"ab", "AB"}, {"_r12", "_r012"}, {"_r12", "_r0"}, {"_r12", "_12"}, {"_7", "_+7"},
			{"-00", "-"}, {"1201T", "1301T"}, {"2026", "9999"}, {".000000005", ""}, {".0", ",0"}, {"ab", "ab (1)"},
		} {
			foreign = append(foreign, strings.Replace(name, change[0], change[1], 1))
		}
		for _, other := range append(foreign, strings.Replace(changesName, "_9-", "_6-", 1), strings.Replace(changesName, "_9-", "_7-", 1)) {
			if _, _, ok := ParseName(other); ok {
				t.Errorf("%s is accepted", other)
			}
		}
	}
}

func FuzzParseName(f *testing.F) {
	f.Add(fullName)
	f.Add("series/" + changesName)
	form := regexp.MustCompile(`^(full|changes|merged)/\d{8}T\d{6}\.\d{9}Z_r[1-9]\d*(_\d+-[0-9a-f]{16}){1,2}\.(full|changes|merged)$`)
	f.Fuzz(func(t *testing.T, name string) {
		file, series, ok := ParseName(name)
		if ok && (!form.MatchString(file.nameIn("")) || file.nameIn(series) != name || file.From.Seq > file.To.Seq) {
			t.Errorf("%q is read as %+v in %q", name, file, series)
		}
	})
}

func TestSeriesNamesArePlainAndUnique(t *testing.T) {
	for cluster, want := range map[string]string{
		"Prod EU": "prod-eu", "../a:b\\c.": "a-b-c", "": "muster", "集群": "muster", strings.Repeat("abc ", 99): strings.Repeat("abc-", 9) + "abc",
	} {
		got := SeriesName(cluster, "00FF")
		if !regexp.MustCompile("^"+want+"-00ff-[0-9a-f]{8}$").MatchString(got) || got == SeriesName(cluster, "00FF") {
			t.Errorf("%q has the series %q", cluster, got)
		}
	}
}

func TestSeriesAreFoundInTheTargetAndOneLevelBelow(t *testing.T) {
	d := newFolder(t)
	for _, name := range []string{
		fullName, "a/" + fullName, "a/" + changesName, "a/" + fullName + ".bak", "a/notes.txt", "ab/" + fullName,
		"a/nested/" + fullName, "a/nested/" + markerName, "new/" + markerName, "other/full/file",
	} {
		d.write(name, []byte("x"))
	}
	describe := func(s *Series) string {
		text := s.Name + ":"
		for f := range s.All {
			if text += " " + f.Name; f.Size != 1 {
				t.Errorf("%s has the size %d", f.Name, f.Size)
			}
		}
		return text
	}
	var got []string
	for _, s := range must(FindSeries(t.Context(), d)) {
		if got = append(got, describe(s)); describe(must(ReadSeries(t.Context(), d, s.Name))) != describe(s) {
			t.Errorf("ReadSeries and FindSeries differ about %q", s.Name)
		}
	}
	want := []string{": " + fullName, "a: a/" + fullName + " a/" + changesName, "ab: ab/" + fullName, "new:"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if s := must(ReadSeries(t.Context(), d, "missing")); describe(s) != "missing:" {
		t.Errorf("a missing series has %s", describe(s))
	}
}

func TestTheFolderOfASeriesIsATargetToo(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.put("a", "1")
	c.ship()
	c.folder, c.opt.Series = openFolder(t, c.path(c.opt.Series)), ""
	c.restores(Moment{}, c.last())
}

func TestMembersThatShareATargetGetOneID(t *testing.T) {
	d, name := newFolder(t), "s/"+markerName
	mark := func(d folder) string {
		t.Helper()
		id, err := Mark(t.Context(), d, "s")
		if id == "" || err != nil {
			t.Fatalf("got %q, %v; want an ID", id, err)
		}
		return id
	}
	id := mark(d)
	if mark(d) != id || mark(newFolder(t)) == id {
		t.Error("the IDs don't show whether the target is shared")
	}
	whole := must(os.ReadFile(d.path(name)))
	for _, damaged := range [][]byte{nil, whole[:20], make([]byte, 5000)} {
		d.write(name, damaged)
		must(ReadSeries(t.Context(), d, "s"))
		if repaired := mark(d); repaired == id || mark(d) != repaired {
			t.Errorf("the marker %q is not repaired", damaged)
		}
	}

	cause := errors.New("no route")
	if _, err := Mark(t.Context(), hookedTarget{d, func(string) error { return cause }}, "s"); !errors.Is(err, cause) {
		t.Errorf("a marker that can't be read: got %v", err)
	}

	d.write(name, []byte("format: 2\nsomething else\n"))
	_, err := Mark(t.Context(), d, "s")
	wantError(t, err, "version 2", "newer release")
	_, err = FindSeries(t.Context(), d)
	wantError(t, err, name, "newer release")
}
