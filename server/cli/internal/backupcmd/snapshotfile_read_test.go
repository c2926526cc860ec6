package backupcmd

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func TestInterruptedRestoreDoesNotWaitForItsInput(t *testing.T) {
	in, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		w.Write([]byte("\x1f\x8b"))
		cancel()
	}()
	err := readSnapshotFile(ctx, &cmdline.Process{In: in}, "-", snapshot.Verify)
	if err == nil || !strings.Contains(err.Error(), "interrupted") {
		t.Error(err)
	}
}
