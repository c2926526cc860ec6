package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// expectPrint checks the output of `snapshot print`. A failure must print nothing to standard output.
func expectPrint(t *testing.T, path string, want cmdline.ExitCode, says string) {
	t.Helper()
	code, out, errs := runOnNetwork(nil, nil, []string{"snapshot", "print", path})
	if code != want || !strings.Contains(out+errs, says) || code == cmdline.ExitOK && !json.Valid([]byte(out)) || code != cmdline.ExitOK && out != "" {
		t.Errorf("%s: exit %d, want %d and %q\n%s%s", path, code, want, says, out, errs)
	}
}

func TestSnapshotPrintReadsOnlyIntactFiles(t *testing.T) {
	expectPrint(t, releasedFiles+"a3e23442/typed.backup", cmdline.ExitOK, `{"format":1,`)
	expectPrint(t, releasedFiles+"cba57176/typed.backup", cmdline.ExitOK, `{"format":2,`)
	data, _ := os.ReadFile(releasedFiles + "cba57176/typed.backup")
	expectPrint(t, fileWith(t, string(data[:len(data)-1])), cmdline.ExitFailed, "truncated")
	data[len(data)-10]++
	expectPrint(t, fileWith(t, string(data)), cmdline.ExitFailed, "damaged")
}

func TestSnapshotPrintReadsTheDirectoryOfARunningMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := typed.New(func(sum *int, n int, _ typed.Info) (int, error) { *sum += n; return *sum, nil }, nil)
		c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return r.Machine() }})
		c.Start()
		r.Attach(c.Leader(t.Context()).Node)
		dir := c.Config("n1").DataDir
		expectPrint(t, dir, cmdline.ExitFailed, "has no snapshot")
		for range 2 {
			r.Submit(t.Context(), 7)
			r.Node().TakeSnapshot(t.Context())
		}
		r.Submit(t.Context(), 1)
		expectPrint(t, dir, cmdline.ExitOK, "\"state\":14}\nThis is the snapshot at log index")
		c.Crash("n1")
		files, _ := filepath.Glob(filepath.Join(dir, "snapshot", "image-*", "data", "memory"))
		os.Truncate(files[len(files)-1], 30)
		expectPrint(t, dir, cmdline.ExitFailed, "damaged")
	})
}

func TestSnapshotPrintRefusesOtherMachines(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	synctest.Test(t, func(t *testing.T) {
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		c.Start()
		c.SaveSnapshot(t.Context(), file)
	})
	expectPrint(t, file, cmdline.ExitFailed, "doesn't use package typed")
}
