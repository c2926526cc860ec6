package process

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Releases before 0.6.0 don't record the program of a data directory, so its files must show it.
func TestReleasedDirectoriesShowTheirProgram(t *testing.T) {
	t.Parallel()
	for _, archive := range []string{"library", "typed", "typedoutcomes", "typedtags", "hashicorp"} {
		for _, release := range releasesWith(t, archive+".tar.gz") {
			if p := filekind.ProgramOf(fsys.OS, unpacked(t, release, archive+".tar.gz")); !p.IsForeign() {
				t.Errorf("%s of %s: the program is %q", archive, release, p)
			}
		}
	}
	for _, release := range releases() {
		dir, want := unpacked(t, release, "n1.tar.gz"), filekind.ServerProgram
		if _, err := os.Stat(filepath.Join(release, "quotas.tar.gz")); err != nil { // before 0.4.0
			want = filekind.UnknownProgram
		}
		for _, state := range []string{"intact", "without its store"} {
			if p := filekind.ProgramOf(fsys.OS, dir); p != want {
				t.Errorf("the server of %s, %s: the program is %q, want %q", release, state, p, want)
			}
			if err := os.RemoveAll(filepath.Join(dir, "machine")); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// Since 0.6.0 a directory records its program, so that it needs none of the files that would show it.
func TestReleasedDirectoriesRecordTheirProgram(t *testing.T) {
	t.Parallel()
	for _, release := range releases()[slices.Index(testproc.Releases, testproc.V06):] {
		for archive, want := range map[string]filekind.Program{"n1": filekind.ServerProgram, "typed": filekind.LibraryProgram} {
			dir, bare := unpacked(t, release, archive+".tar.gz"), t.TempDir()
			for _, name := range []string{"identity", filekind.ProgramFile} {
				if err := os.Rename(filepath.Join(dir, name), filepath.Join(bare, name)); err != nil {
					t.Fatal(err)
				}
			}
			if p := filekind.ProgramOf(fsys.OS, bare); p != want {
				t.Errorf("%s of %s: the program is %q, want %q", archive, release, p, want)
			}
		}
	}
}
