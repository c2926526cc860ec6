package backupcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

func TestExpiredChangesAreNotListedAsAGap(t *testing.T) {
	window := func(second int64, onlyFull bool) archive.Window {
		at := archive.Point{Revision: second, Time: time.Unix(1e9+second, 0)}
		return archive.Window{First: at, Last: at, OnlyFull: onlyFull}
	}
	var out strings.Builder
	printWindows(&out, []archive.Window{window(1, true), window(3, false), window(8, false)})
	note := "Before " + cmdline.LocalTime(window(3, false).First.Time) + ", only full backups"
	if got := out.String(); strings.Count(got, "gap") != 1 || !strings.Contains(got, "gap of 5s") || !strings.Contains(got, note) {
		t.Errorf("got\n%s", got)
	}
}
