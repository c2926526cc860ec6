package scenario_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/musterhq/muster/mustertest"
)

// A restore writes a manifest with one member. A founder that fell back on it would elect itself.
func TestRestoredFounderKeepsItsPeersAfterDamageToItsManifest(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		backup, _ := backUp(t, startCluster(t, mustertest.Options{Founders: 1}).Member("n1"))
		c := restoreFrom(t, mustertest.Options{Founders: 3}, backup, "n1", "n2", "n3")
		c.Start()
		c.Ready(t.Context())
		c.Isolate("n1")
		time.Sleep(5 * time.Second)
		c.ReplaceDir("n1", c.CopyDir("n1")) // as after a kill, without the record of a clean shutdown
		manifests, _ := filepath.Glob(filepath.Join(c.Dir("n1"), "snapshot", "image-*", "MANIFEST"))
		if len(manifests) != 1 {
			t.Fatalf("manifests: %q", manifests)
		}
		if err := os.WriteFile(manifests[0], []byte("damaged"), 0o600); err != nil {
			t.Fatal(err)
		}
		c.Start("n1")
		time.Sleep(10 * time.Second)
		if s := c.Member("n1").Status(); s.State == "leader" {
			_, err := c.Member("n1").Propose(within(t, time.Minute), []byte("x"))
			t.Fatalf("the isolated n1 leads a cluster of %d; a write returns the error %v", len(s.Members), err)
		}
		c.Heal()
		c.Ready(t.Context())
	})
}
