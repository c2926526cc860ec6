package cmdline

import (
	"errors"
	"fmt"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/generated"
)

func TestCodeOf(t *testing.T) {
	for _, tt := range []struct {
		err  error
		code ExitCode
	}{
		{nil, 0},
		{errors.New("x"), 1},
		{fmt.Errorf("start: %w", muster.ErrConfig), 2},
		{fmt.Errorf("node: %w", muster.ErrRemoved), 3},
		{fmt.Errorf("put: %w", muster.ErrUnknownOutcome), 4},
		{&admin.Error{Outcome: admin.Unknown}, 4},
		{&admin.Error{Outcome: admin.DidNotHappen}, 1},
		{fmt.Errorf("open: %w", muster.ErrData), 5},
		{fmt.Errorf("node: %w", muster.ErrDisk), 6},
		{WithHint(Usagef("x"), "hint"), 2},
	} {
		if got := ExitCodeOf(tt.err); got != tt.code {
			t.Errorf("%v: exit %d, want %d", tt.err, got, tt.code)
		}
	}
}

func TestExitCodesPageIsGenerated(t *testing.T) {
	table := generated.Header("code", "meaning")
	for code, meaning := range ExitMeanings {
		table += generated.Row(fmt.Sprint(code), meaning)
	}
	generated.Block(t, "docs/reference/exit-codes.md", "codes", table)
}
