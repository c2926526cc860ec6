package server_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

func awaitReason(t *testing.T, code string, hosts ...*servertest.Host) {
	t.Helper()
	eventually.True(t, "a member reports "+code, func() bool {
		return slices.ContainsFunc(hosts, func(h *servertest.Host) bool {
			return slices.ContainsFunc(h.Server().Why(), func(r event.Reason) bool { return r.Code == code })
		})
	})
}

func TestMembersCompareTheClocksOfTheirContexts(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(2, nil)
		hosts[1].SetClockOffset(time.Minute)
		awaitReason(t, "clock_skew", hosts[0])
		awaitReason(t, "clock_skew", hosts[1])
	})
}

func TestCertificatesAreCheckedByTheClockOfTheConfig(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts, token := c.AddFounders(2), muster.NewToken(0)
		hosts[1].SetClockOffset(365 * 24 * time.Hour)
		for _, h := range hosts {
			h.Config.Node.Token = token
			if err := h.Start(); err != nil {
				t.Fatal(err)
			}
		}
		awaitReason(t, "tls_clock", hosts...)
		hosts[1].SetClockOffset(0)
		c.WaitReady(hosts...)
	})
}

func TestBackupsAndAuditRecordsHaveTheTimeOfTheConfig(t *testing.T) {
	const log, ahead = servertest.DataDir + "/audit.log", 5 * 365 * 24 * time.Hour
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) {
			h.Config.Audit.File = log
			h.SetClockOffset(ahead)
		})[0]
		client, wall := backups.Client{Admin: h.Admin()}, time.Now().Add(ahead)
		settings := backups.Settings{Config: target.Config{Location: servertest.SharedDir}}
		if _, err := client.Change(t.Context(), backups.Change{Settings: settings}); err != nil {
			t.Fatal(err)
		}
		eventually.True(t, "a backup has the member's time", func() bool {
			st, err := client.Status(t.Context())
			return err == nil && st.LastFull != nil && st.LastFull.Time.Sub(wall).Abs() < time.Minute && len(st.Problems) == 0
		})
		if text, err := fsys.ReadFile(h.Disk(), log); !strings.Contains(string(text), wall.UTC().Format(time.DateOnly)) {
			t.Errorf("the audit log lacks the member's date: %s, %v", text, err)
		}
	})
}
