package cmdline

import (
	"context"
	"io"
	"strings"
	"testing"
)

func TestOnlyYesConfirms(t *testing.T) {
	for typed, want := range map[string]bool{"y\n": true, " YES\r\n": true, "\n": false, "no\n": false, "yellow\n": false, "y": false} {
		if got := (&Process{In: strings.NewReader(typed), Err: io.Discard}).Confirm(t.Context(), "Sure?"); got != want {
			t.Errorf("%q: %t", typed, got)
		}
	}
	silent, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if (&Process{In: silent, Err: io.Discard}).Confirm(ctx, "Sure?") {
		t.Error("an interrupted question counts as yes")
	}
}
