package scenario_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
)

// withVersions returns options with which each node starts with its entry in versions.
func withVersions(versions map[string]int) mustertest.Options {
	return mustertest.Options{Config: func(name string, cfg *muster.Config) { cfg.AppVersion = versions[name] }}
}

// checkError ends the test unless err matches target and contains all words.
func checkError(t *testing.T, err, target error, words ...string) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Fatalf("got %v, want %v", err, target)
	}
	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Fatalf("got %q, want it to contain %q", err, w)
		}
	}
}

func requireVersion(t *testing.T, m *mustertest.Member, v int) {
	t.Helper()
	if err := m.RequireVersion(within(t, time.Minute), v); err != nil {
		t.Errorf("require version %d at %s: %v", v, m.Name, err)
	}
}

// checkRequired checks that all running members require version v once they are up to date.
func checkRequired(t *testing.T, c *mustertest.Cluster, v int) {
	t.Helper()
	for _, name := range c.Running() {
		m := c.Member(name)
		if _, err := m.ReadIndex(within(t, time.Minute)); err != nil || m.RequiredVersion() != v {
			t.Fatalf("%s requires version %d, want %d (%v)", name, m.RequiredVersion(), v, err)
		}
	}
}

// Members can go back to an earlier version until a later one is required, and not afterwards.
func TestRollingApplicationUpgrade(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		const old, next = 7, 20261226
		ctx, versions := t.Context(), map[string]int{"n1": old, "n2": old, "n3": old, "n4": old}
		c := startCluster(t, withVersions(versions))
		restart := func(name string, version, supported int) {
			t.Helper()
			versions[name] = version
			c.Restart(name)
			c.Ready(ctx)
			if got, err := c.Member("n2").SupportedVersion(within(t, time.Minute)); got != supported || err != nil {
				t.Fatalf("supported: %d, %v; want %d", got, err, supported)
			}
		}
		checkRequired(t, c, 0)
		requireVersion(t, c.Member("n1"), old)
		restart("n1", next, old)
		restart("n2", next+1, old)
		checkError(t, c.Member("n1").RequireVersion(ctx, next), muster.ErrRefused, "n3", "application version 20261226", "version 7")
		c.Crash("n3")
		checkError(t, c.Member("n1").RequireVersion(ctx, next), muster.ErrRefused, "n3 must confirm application version 20261226")
		_, err := c.Member("n1").SupportedVersion(ctx)
		checkError(t, err, muster.ErrRefused, "n3", "does not respond")
		requireVersion(t, c.Member("n1"), old-1) // needs no other member
		restart("n3", next, next)
		restart("n1", old, old)
		restart("n1", next, next)
		checkRequired(t, c, old)

		requireVersion(t, follower(ctx, c), next)
		requireVersion(t, follower(ctx, c), old+1)
		checkRequired(t, c, next)
		c.Start("n4")
		c.Until(ctx, "n4 is refused", func() bool {
			return why(c.Member("n4"), "seed_refuses", "application version 20261226", "n4 has version 7")
		})
		restart("n4", next, next)
		checkRequired(t, c, next)
		for _, name := range []string{"n1", "n4"} {
			c.Crash(name)
			versions[name] = old
			_, err = c.TryStart(name)
			checkError(t, err, muster.ErrData, "application version 20261226", "version 7")
		}
	})
}

func TestConcurrentRequirementsEndAtTheHighestVersion(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := startCluster(t, withVersions(map[string]int{"n1": 9, "n2": 9, "n3": 9}))
		var callers sync.WaitGroup
		for i := range 12 {
			m, v := c.Member(c.Founders()[i%3]), i%4+1
			callers.Go(func() {
				if requireVersion(t, m, v); m.RequiredVersion() < v {
					t.Errorf("%s requires version %d after it has required %d", m.Name, m.RequiredVersion(), v)
				}
			})
		}
		callers.Wait()
		checkRequired(t, c, 4)
		checkError(t, c.Member("n1").RequireVersion(t.Context(), -1), muster.ErrRefused, "negative")
		checkError(t, c.Member("n1").RequireVersion(t.Context(), 10), muster.ErrRefused, "n1", "n2", "n3")

		c.Isolate(follower(t.Context(), c).Name)
		leader := c.Leader(t.Context())
		_, err := leader.SupportedVersion(within(t, time.Second))
		checkError(t, err, context.DeadlineExceeded)
		checkError(t, leader.RequireVersion(within(t, time.Second), 5), context.DeadlineExceeded)
	})
}

// A re-formed cluster holds the same commands as before, so it must require the same version.
func TestRequiredVersionSurvivesForceNew(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, versions := t.Context(), map[string]int{"n1": 2, "n2": 2, "n3": 2}
		c := startCluster(t, withVersions(versions))
		requireVersion(t, c.Member("n1"), 2)
		c.Crash()
		if _, err := muster.ForceNew(c.Dir("n1"), muster.ForceNewOptions{}); err != nil {
			t.Fatal(err)
		}
		versions["n1"], versions["n2"] = 1, 1
		_, err := c.TryStart("n1")
		checkError(t, err, muster.ErrData, "application version 2")
		versions["n1"] = 2
		c.Start("n1")
		c.Ready(ctx)
		checkRequired(t, c, 2)
		c.Wipe("n2")
		c.Start("n2")
		c.Until(ctx, "n2 is refused", func() bool { return why(c.Member("n2"), "seed_refuses", "application version 2") })
	})
}

// The record of the required version is in the state file. A member that has lost that file is
// still refused if it is too old, and records the version again when it is repaired.
func TestRequiredVersionSurvivesARepair(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		ctx, versions := t.Context(), map[string]int{"n1": 2, "n2": 2, "n3": 2}
		c := startCluster(t, withVersions(versions))
		requireVersion(t, c.Member("n1"), 2)
		c.Crash("n3")
		if err := os.Truncate(filepath.Join(c.Dir("n3"), "state"), 10); err != nil {
			t.Fatal(err)
		}
		versions["n3"] = 1
		c.Start("n3")
		c.Until(ctx, "n3 is refused", func() bool { return why(c.Member("n1"), "peer_refused", "n3", "application version 2") })
		versions["n3"] = 2
		c.Restart("n3")
		c.Ready(ctx)
		checkRequired(t, c, 2)
		c.Crash("n3")
		versions["n3"] = 1
		_, err := c.TryStart("n3")
		checkError(t, err, muster.ErrData, "application version 2")
	})
}
