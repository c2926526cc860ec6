package backups_test

import (
	"slices"
	"testing"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestFirstRecordNeverChanges(t *testing.T) {
	for r, want := range map[backups.Restored]string{
		{}:                                   "",
		{KeyRequired: true}:                  `{"settings":{"encrypt_to":["required"]}}`,
		{HadBackups: true, Parent: "series"}: `{"settings":{},"not_resumed":true,"parent":"series"}`,
	} {
		if got, features := r.Record(); got != want || features.Has(clusterversion.Backups) != (want != "") {
			t.Errorf("%+v: got %s and %v, want %s", r, got, features, want)
		}
	}
}

// A restored cluster inherits no target, and must not look healthy without one.
func TestBackupsThatHaveNotResumed(t *testing.T) {
	for _, end := range []string{"set", "off", "configuration"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				name, cfg := c.set(c.settings()).Series, &c.configs[0]
				restart := func(from restore.Source) {
					cfg.Node.DataDir = t.TempDir()
					_, err := restore.Run(c.context(), from, cfg.Node.DataDir, restore.Options{Name: "n1"})
					c.check(err)
					c.start(0)
					c.awaitProblem(reasoncode.BackupNotResumed, "restored")
					c.stop(0)
				}
				c.stop(0)
				var from restore.Backups
				from.Target, from.Series = c.series(c.dir, name)
				restart(from)
				restart(restore.Member{Dir: cfg.Node.DataDir}) // the problem outlasts a second restore
				if end == "configuration" {
					cfg.Backup.To = c.dir
				}
				c.start(0)
				c.check(c.running().Ready(c.context()))
				switch end {
				case "set":
					c.set(c.settings())
				case "off":
					_, err := c.client().Off(c.context())
					c.check(err)
				}
				st := c.statusAfter(5 * time.Second)
				reported := slices.ContainsFunc(c.running().Why(), func(r event.Reason) bool { return r.Code == reasoncode.BackupNotResumed })
				if reported || len(st.Problems) > 0 || st.OK != (end != "off") {
					t.Errorf("the status is %+v", st)
				}
			})
		})
	}
}
