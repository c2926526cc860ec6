package recovery

import (
	"errors"
	"io"
	"path/filepath"
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// imageOf writes an image of one file. It has a keyring, so that the restore creates every file that it can.
func imageOf(fs fsys.FS, content string) func(string) (Content, error) {
	return func(dir string) (Content, error) {
		f, err := fs.Create(filepath.Join(dir, "file"))
		if err != nil {
			return Content{}, err
		}
		_, err = io.WriteString(f, content)
		return Content{Index: 9, Safeguards: cluster.Safeguards{Voters: 1, Keyring: "keyring"}}, errors.Join(err, f.Close())
	}
}

var restoreOpt = Founder{Name: "n1", Cluster: "c"}

// restored looks whether the directory is a member's that has the image.
func restored(t *testing.T, fs *crashfs.FS) cluster.Inspection {
	t.Helper()
	r, err := Inspect(path, Options{FS: fs})
	check(t, err)
	if r.Stage != "member" || r.Name != "n1" || r.Cluster != "c" || len(r.Members) != 1 || r.Role() != cluster.Voter ||
		r.Snapshot != 9 || r.LastIndex != 9 || r.Committed != 9 || r.Unfit != "" {
		t.Fatalf("restored: %+v", r)
	}
	s, err := snapshot.Open(path+"/snapshot", fs)
	check(t, err)
	check(t, s.Verify(s.Newest(), snapshot.FullSpeed))
	return r
}

func TestRestore(t *testing.T) {
	fs := crashfs.New()
	opt := restoreOpt
	opt.FS = fs
	got, err := Restore(path, opt, imageOf(fs, "a"))
	check(t, err)
	if r := restored(t, fs); r.ClusterID != got.ClusterID || r.ID != got.ID || got.Index != 9 || got.ClusterID.IsZero() {
		t.Errorf("said %+v, is %+v", got, r)
	}
	if _, err := Restore(path, opt, imageOf(fs, "a")); !errors.Is(err, datadir.ErrOccupied) {
		t.Errorf("restored over a member: %v", err)
	}

	other := crashfs.New()
	opt.FS = other
	again, err := Restore(path, opt, imageOf(other, "a"))
	check(t, err)
	if again.ClusterID == got.ClusterID {
		t.Error("two restores of one backup are one cluster")
	}

	// An image that can't be written leaves a directory on which no node starts.
	bad := crashfs.New()
	opt.FS = bad
	broken := errors.New("broken")
	if _, err := Restore(path, opt, func(string) (Content, error) { return Content{}, broken }); !errors.Is(err, broken) {
		t.Errorf("a broken image: %v", err)
	}
	if _, err := Restore(path, opt, func(string) (Content, error) { return Content{Index: 1}, nil }); err == nil {
		t.Error("an image of nothing was taken")
	}
	if _, err := datadir.Open(path, datadir.Options{FS: bad.Crash(crashfs.None, 1)}); !errors.Is(err, datadir.ErrAssembling) {
		t.Errorf("a start after a restore that failed: %v", err)
	}
}

// TestRestoreCrashAtEveryStep: whenever the power goes, the directory is one on
// which no node starts, or the whole; and doing it again makes it whole.
func TestRestoreCrashAtEveryStep(t *testing.T) {
	depth.NoRace(t)
	halves := 0
	for at := 1; ; at++ {
		fs := crashfs.New()
		check(t, fs.MkdirAll(path, 0o700))
		n := 0
		var killed *crashfs.FS
		fs.SetHook(func(crashfs.Op) error {
			if n++; n == at {
				killed = fs.Kill()
			}
			if n >= at {
				return errPower
			}
			return nil
		})
		opt := restoreOpt
		opt.FS = fs
		_, err := Restore(path, opt, imageOf(fs, "content"))
		if killed == nil {
			check(t, err)
			break
		}
		var images []crashfs.Image
		if startable(t, killed.Kill(), at) {
			// The restore has moved the identity file to its final path. A missing sync is detected only by a crash that
			// keeps this file and loses another. Few crashes do that, so simulate many.
			images = killed.Images(uint64(at), 8)
		} else {
			for _, mode := range crashModes(at) {
				images = append(images, crashfs.Image{FS: killed.Crash(mode, uint64(at)), Name: mode.String()})
			}
		}
		for _, img := range images {
			if !startable(t, img.FS.Kill(), at) {
				halves++
				opt.FS = img.FS
				if _, err := Restore(path, opt, imageOf(img.FS, "content")); err != nil {
					t.Fatalf("power lost at operation %d, %s, and done again: %v", at, img.Name, err)
				}
			}
			restored(t, img.FS)
		}
	}
	if halves < 10 {
		t.Errorf("only %d of the crashes left a half: is it tried at all?", halves)
	}
}

// startable says whether a node would start on the directory with the content.
// One that is as good as empty is where nothing has been done yet.
func startable(t *testing.T, fs *crashfs.FS, at int) bool {
	t.Helper()
	names, err := fs.List(path)
	if err != nil || !slices.ContainsFunc(names, func(n string) bool { return n != "LOCK" }) {
		return false
	}
	d, err := datadir.Open(path, datadir.Options{FS: fs, Name: "n1"})
	if errors.Is(err, datadir.ErrAssembling) {
		return false
	}
	if err != nil {
		t.Fatalf("power lost at operation %d: %v", at, err)
	}
	check(t, d.Close())
	return true
}
