package process

import (
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// A program that uses package kv without the server builds with the last release and with today's library. Each build
// reads the data directory and the exported file of the other.
func TestProgramWithTheStoreUpgradesAndDowngrades(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	released, today := buildProgram(t, releasedSource(t), "store"), buildProgram(t, ".", "store",
		"\t\"github.com/musterhq/muster/cluster\"\n", "",
		"(uint64, cluster.Features, error)", "(muster.ImportedState, error)",
		"return index, nil, err", "return muster.ImportedState{Index: index}, err",
		`RestoreWithFeatures(ctx, dir, muster.RestoreOptions{Name: "store"}, write)`,
		`RestoreFrom(dir, muster.RestoreOptions{Name: "store", Import: write}, nil)`,
	)
	expect := func(program, dir, action, arg, want string) {
		t.Helper()
		if got := runProgram(t, program, dir, action, arg); got != want {
			t.Fatalf("after %s %s, the keys are %q, want %q", action, arg, got, want)
		}
		// Both builds must record the same text, or the recovery commands of one release misjudge the other's directory.
		if got := filekind.ProgramOf(fsys.OS, dir); got != filekind.StoreProgram {
			t.Fatalf("after %s %s, the directory records the program %q", action, arg, got)
		}
	}
	dir, file := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "saved.db")
	const all = "a@2 b@3 c@4 "
	expect(released, dir, "put", "a", "a@2 ")
	expect(today, dir, "put", "b", "a@2 b@3 ")
	expect(released, dir, "put", "c", all)
	for _, programs := range [][2]string{{released, today}, {today, released}} {
		expect(programs[0], dir, "export", file, all)
		expect(programs[1], filepath.Join(t.TempDir(), "data"), "import", file, all)
	}
}
