package backups_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/backups"
)

func TestChangesOfDifferentSettingsAddUp(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer logFile.Close()
		c := newCluster(t, 1, func(c *cluster, cfg *server.Config) {
			cfg.Backup, cfg.Node.Logger = server.Backup{To: c.dir, Grace: 24 * time.Hour}, slog.New(slog.NewTextHandler(logFile, nil))
		})
		c.awaitOK()
		_, key, _ := archive.NewKey()
		var group sync.WaitGroup
		for name, s := range map[string]backups.Settings{
			"keep": {Keep: "90d"}, "grace": {Grace: "2d"}, "encrypt_to": {Recipients: []string{key}},
		} {
			group.Go(func() {
				if _, err := c.client().Change(c.context(), backups.Change{Settings: s, Only: []string{name}}); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
		c.stop(0)
		c.configs[0].Backup.Every = 30 * time.Minute
		c.start(0)
		s := c.await("the added flag", func(st backups.Status) bool { return st.Settings.Every == "30m" }).Settings
		if s.Keep != "90d" || s.Grace != "2d" || len(s.Recipients) != 1 {
			t.Errorf("%+v", s)
		}

		s.Recipients = nil
		if _, err := c.client().Set(c.context(), s); err == nil || !strings.Contains(err.Error(), "--encrypt-to none") ||
			!strings.Contains(err.Error(), service.OldCommand) {
			t.Errorf("the request of an older program: %v", err)
		}
		changed, err := c.client().Set(c.context(), c.settings())
		if err != nil || len(changed.Settings.Recipients) != 1 || changed.Settings.Keep != "90d" {
			t.Errorf("a request with few settings: %+v, %v", changed, err)
		}
		c.stop(0)
		logged, _ := os.ReadFile(logFile.Name())
		for _, want := range []string{"keep old=24h,7d,4w new=90d by=request", "every old=1h new=30m by=configuration"} {
			if !strings.Contains(string(logged), want) {
				t.Errorf("the log lacks %q:\n%s", want, logged)
			}
		}
	})
}

// The command cleans a path and a member's configuration doesn't. A preview of the retention must not depend on that.
func TestATrailingSlashIsTheSameAddress(t *testing.T) {
	for _, location := range []string{t.TempDir(), "s3://bucket/prefix"} {
		var plain, slash, inside backups.Settings
		plain.Location, slash.Location, inside.Location = location, location+"/", location+"/a"
		if !plain.HasAddressOf(slash) || plain.HasAddressOf(inside) {
			t.Errorf("%s is compared wrongly", location)
		}
	}
}

func TestEveryMemberSaysThatItsConfigurationIsOverridden(t *testing.T) {
	depth.NoRace(t)
	bubble.Loopback(t, func(t testing.TB) {
		logFile, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer logFile.Close()
		c := newCluster(t, 3, func(c *cluster, cfg *server.Config) {
			cfg.Backup = server.Backup{To: c.dir, Every: 24 * time.Hour, Keep: "7d"}
			cfg.Node.Logger = slog.New(slog.NewTextHandler(logFile, nil))
			c.check(cfg.Node.Policy.Set("remove-after", "1d"))
		})
		c.awaitOK()
		change := backups.Change{Settings: backups.Settings{Every: "1d", Keep: "90d"}, Only: []string{"every", "keep"}}
		_, err = c.client().Change(c.context(), change)
		c.check(err)
		c.check(c.running().Node().SetPolicy(c.context(), map[string]string{"remove-after": "7d"}, ""))
		time.Sleep(15 * time.Second)
		c.stop(0)
		c.start(0)
		time.Sleep(15 * time.Second)

		logged, _ := os.ReadFile(logFile.Name())
		for text, want := range map[string]int{
			"setting=backup-keep cluster=90d configuration=7d":            4,
			"setting=remove-after cluster=168h0m0s configuration=24h0m0s": 4,
			setting.Overridden: 8,
		} {
			if got := strings.Count(string(logged), text); got != want {
				t.Errorf("the log has %q %d times, want %d:\n%s", text, got, want, logged)
			}
		}
	})
}
