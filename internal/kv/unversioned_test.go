package kv

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// TestUnversionedRecordsWithinCall checks that a command sees the records written
// by earlier commands of the same Apply call, but not those of refused commands.
func TestUnversionedRecordsWithinCall(t *testing.T) {
	s := New(Options{FS: vfs.NewMem()})
	if _, err := s.Open(""); err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	a := s.applier()
	list := func() (out []string) {
		own := []string{"x2", "x3", "x4", "x5", "x6", "x8"} // some were not written, or only by refused commands
		err := a.scanUnversioned(own, []byte("x1"), []byte("x9"), func(k, v []byte) error {
			out = append(out, string(k)+"="+string(v))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	want := func(what string, want ...string) {
		t.Helper()
		if got := list(); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
		for _, w := range want {
			if v, ok, err := a.getUnversioned([]byte(w[:2])); err != nil || !ok || string(v) != w[3:] {
				t.Errorf("%s: record %s is %q, %v, %v", what, w[:2], v, ok, err)
			}
		}
	}
	for _, k := range []string{"x2", "x4", "x6"} {
		a.setUnversioned([]byte(k), []byte("db"))
	}
	a.unversioned.accept()
	if err := a.commit(new(*s.engine().State())); err != nil {
		t.Fatal(err)
	}
	a.unversioned.reset()
	want("after the commit", "x2=db", "x4=db", "x6=db")

	a.deleteUnversioned([]byte("x2"))
	a.setUnversioned([]byte("x3"), nil)
	a.setUnversioned([]byte("x6"), []byte("own"))
	a.unversioned.accept()
	want("with uncommitted changes", "x3=", "x4=db", "x6=own")
	if _, ok, _ := a.getUnversioned([]byte("x2")); ok {
		t.Error("a deleted record exists")
	}

	a.setUnversioned([]byte("x2"), []byte("own"))
	a.setUnversioned([]byte("x6"), []byte("other"))
	a.deleteUnversioned([]byte("x6"))
	a.setUnversioned([]byte("x8"), []byte("own"))
	a.deleteUnversioned([]byte("x4"))
	want("within the command", "x2=own", "x3=", "x8=own")
	a.unversioned.rollback()
	want("after the command was refused", "x3=", "x4=db", "x6=own")
}

// TestDeletedRanges checks that records in deleted ranges are gone unless they are
// written again, and that a refused command deletes nothing. This must hold within
// the Apply call and after the commit.
func TestDeletedRanges(t *testing.T) {
	depth.NoRace(t)
	s := New(Options{FS: vfs.NewMem()})
	_, err := s.Open("")
	must(t, err)
	defer s.Close()
	a, rnd := s.applier(), newRand(5)
	key := func() string { return fmt.Sprintf("x%02d", rnd.IntN(30)) }
	is, own := map[string]string{}, map[string]bool{} // own: keys written in this call, even if refused
	check := func(what string) {
		t.Helper()
		got := map[string]string{}
		last := ""
		must(t, a.scanUnversioned(slices.Sorted(maps.Keys(own)), []byte("x"), []byte("y"), func(k, v []byte) error {
			if string(k) <= last {
				t.Fatalf("%s: %s comes after %s", what, k, last)
			}
			last = string(k)
			got[last] = string(v)
			return nil
		}))
		if !maps.Equal(got, is) {
			t.Fatalf("%s: %v, want %v", what, got, is)
		}
		for i := range 30 {
			k := fmt.Sprintf("x%02d", i)
			v, ok, err := a.getUnversioned([]byte(k))
			if want, there := is[k]; err != nil || ok != there || string(v) != want {
				t.Fatalf("%s: record %s is %q, %v, %v; want %q, %v", what, k, v, ok, err, want, there)
			}
		}
	}
	command := func() {
		for range rnd.IntN(6) {
			switch k := key(); rnd.IntN(4) {
			case 0, 1:
				v := fmt.Sprint(rnd.IntN(100))
				a.setUnversioned([]byte(k), []byte(v))
				is[k], own[k] = v, true
			case 2:
				a.deleteUnversioned([]byte(k))
				delete(is, k)
				own[k] = true
			default:
				var ranges []keyrange.Span
				for range rnd.IntN(4) {
					ranges = append(ranges, keyrange.Span{From: []byte(key()), To: []byte(key())})
				}
				a.deleteUnversionedRanges(ranges, slices.Collect(maps.Keys(own)))
				maps.DeleteFunc(is, func(k, _ string) bool {
					return slices.ContainsFunc(ranges, func(r keyrange.Span) bool { return r.Contains([]byte(k)) })
				})
			}
		}
	}
	for range 200 {
		for n := range rnd.IntN(6) {
			before := maps.Clone(is)
			command()
			check(fmt.Sprintf("within command %d", n))
			if rnd.IntN(3) == 0 {
				a.unversioned.rollback()
				is = before
			}
			a.unversioned.accept()
			check(fmt.Sprintf("after command %d", n))
		}
		must(t, a.commit(new(*s.engine().State())))
		a.unversioned.reset()
		clear(own)
		check("after the commit")
	}
}

// getUnversioned returns a record as the current command sees it. The value must
// not be modified.
func (a *applier) getUnversioned(key []byte) (value []byte, ok bool, err error) {
	if v, ok := a.unversioned.values[string(key)]; ok {
		return v, v != nil, nil
	}
	if a.unversioned.isDeleted(key) {
		return nil, false, nil
	}
	return engine.Get(a.DB, key)
}
