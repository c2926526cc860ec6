package process

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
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
