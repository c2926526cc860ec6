package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// releasedCluster is a directory with the data directories of a cluster that a release has written.
type releasedCluster string

// releasedClusters unpacks the archive with the given name for each release that has one.
func releasedClusters(t *testing.T, name string) (clusters []releasedCluster) {
	t.Helper()
	archives, err := filepath.Glob(releasedFiles + "*/" + name)
	if err != nil || len(archives) == 0 {
		t.Fatalf("no release has %s: %v", name, err)
	}
	for _, archive := range archives {
		files := t.TempDir()
		if out, err := exec.CommandContext(t.Context(), "tar", "-xzf", archive, "-C", files).CombinedOutput(); err != nil {
			t.Fatalf("unpack %s: %v: %s", archive, err, out)
		}
		clusters = append(clusters, releasedCluster(files))
	}
	return clusters
}

func (c releasedCluster) path(name string) string { return filepath.Join(string(c), name) }

// serve starts a member. On the network in memory, it can have the addresses that it had in the release.
func (c releasedCluster) serve(t testing.TB, name string, flags ...string) *serving {
	t.Helper()
	addresses, err := os.ReadFile(c.path(name + ".addresses"))
	if err != nil {
		t.Fatal(err)
	}
	client, peer, _ := strings.Cut(string(addresses), " ")
	return startServe(t, client, append(flags, "--name", name, "--data-dir", c.path(name), "--peer-listen", peer)...)
}

// Today's build opens the directories of two members and a witness that a release has written. The witness still
// knows that n2 has missed a write, and keeps it from leading without n1.
func TestReleasedWitnessDirectories(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	for _, c := range releasedClusters(t, "witness.tar.gz") {
		bubble.Loopback(t, func(t testing.TB) {
			c.serve(t, "n3", "--witness")
			n2 := backupUser{t, c.serve(t, "n2").client}
			awaitOutput(t, "n2 is behind the witness n3", "why", "--endpoint", n2.endpoint)
			n2.try(cmdline.ExitFailed, "get /both")

			n1 := c.serve(t, "n1")
			awaitOutput(t, "written", "put", "/today", "3", "--endpoint", n2.endpoint)
			n2.has("/both 1 /only-n1 2 /today 3")

			time.Sleep(10 * time.Second) // the witness learns that n2 has caught up
			n1.signals <- os.Interrupt
			n1.wait()
			awaitOutput(t, "written", "put", "/without-n1", "4", "--endpoint", n2.endpoint)
			n2.has("/both 1 /only-n1 2 /today 3 /without-n1 4")
		})
	}
}

// Today's build opens the directories of a cluster with a witness token and a standby region that a release has
// written. It knows how current the standby is, and the limits of the certificates. When n1 stops, the witness confirms
// writes, and the standby gets no vote.
func TestReleasedRegionDirectories(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	for _, c := range releasedClusters(t, "regions.tar.gz") {
		bubble.Loopback(t, func(t testing.TB) {
			expectOutput(t, cmdline.ExitOK, "has all writes acknowledged before", "recover inspect --data-dir "+c.path("n4"))
			serve := func(name, zone string) *serving {
				return c.serve(t, name, "--zone", zone, "--token-file", c.path(name+".token"))
			}
			n1, n2, standby := serve("n1", "east"), serve("n2", "east"), serve("n4", "west")
			serve("n3", "east")
			await := func(want string, at *serving, line string) {
				t.Helper()
				awaitOutput(t, want, append(strings.Fields(line), "--endpoint", at.client, "--token-file", c.path("n1.token"))...)
			}
			await("/all\n1\n/east\n2\n", standby, "get / --prefix -w simple")
			await(`"ends"`, n2, "cert list -o json") // in virtual time, the certificates have not expired
			await(`"proxy": true`, n2, "cert list -o json")

			time.Sleep(10 * time.Second) // the witness learns that n2 has caught up
			n1.signals <- os.Interrupt
			n1.wait()
			await("written", standby, "put /today 3")
			await("west: standby", n2, "status")
		})
	}
}

// A member that a release has run with --store-format=1 keeps that format without the flag.
func TestReleasedDirectoryKeepsStoreFormat1(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	for _, c := range releasedClusters(t, "format1.tar.gz") {
		for _, want := range []bool{false, true} {
			bubble.Loopback(t, func(t testing.TB) {
				n1 := c.serve(t, "n1")
				awaitOutput(t, "written", "put", "large", strings.Repeat("x", 2000), "--endpoint", n1.client)
				n1.signals <- os.Interrupt // the stop flushes the store
				n1.wait()
			})
			if files, _ := filepath.Glob(c.path("n1/machine/db-*/*.blob")); len(files) > 0 != want {
				t.Errorf("the store has the blob files %q; want any: %t", files, want)
			}
			// The second round shows that this file alone has prevented blob files.
			if err := os.RemoveAll(c.path("n1/keeps-format-1")); err != nil {
				t.Fatal(err)
			}
		}
	}
}
