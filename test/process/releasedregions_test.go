package process

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// This file tests clusters with what releases have had since 0.5.0: a witness token, voter-zones and store format 2.

// regions is a cluster with a cluster token and store format 2. Only the zone east votes.
type regions struct {
	east    []*member // two members with data
	witness *member   // in east; it has a witness token
	standby *member   // in west
}

// startRegions starts such a cluster with the given program, and waits until it is healthy.
func startRegions(t *testing.T, program string) regions {
	t.Helper()
	r := regions{east: founders(t, 2), witness: newMember(t, "n3")}
	n1, token := r.east[0], outputOf(t, program, "token", "new")
	r.standby = newMember(t, "n4", "--zone=west", "--join-only", "--seeds", n1.Peer)
	start := func(m *member, token string) {
		m.Program = program
		m.useToken(token)
		m.start()
	}
	n1.Flags = append(n1.Flags, format2)
	for _, m := range r.east {
		m.Flags = append(slices.Clip(m.Flags), "--zone=east")
		start(m, token)
	}
	n1.awaitFormat2()
	n1.commandWithToken("policy", "set", "voter-zones=east")
	start(r.standby, token)
	ready(t, r.standby)
	start(r.witness, n1.commandWithToken("token", "witness", r.witness.Name, r.witness.Peer, "--zone=east"))
	r.awaitHealthy(t)
	return r
}

func (r regions) all() []*member { return []*member{r.east[0], r.witness, r.standby, r.east[1]} }

func (r regions) withData() []*member { return []*member{r.east[0], r.east[1], r.standby} }

// awaitHealthy waits until the three members in east vote, the standby doesn't, and all are connected.
func (r regions) awaitHealthy(t *testing.T) {
	t.Helper()
	eventually(t, "exactly the members in east vote", func() bool {
		s, err := r.east[0].status()
		misplaced := func(m cluster.MemberStatus) bool { return (m.Role == cluster.Voter) != (m.Zone == "east") }
		return err == nil && len(s.Members) == len(r.all()) && !slices.ContainsFunc(s.Members, misplaced)
	})
	trio{members: r.withData()}.awaitHealthy(t)
}

// Such a cluster of the last release is upgraded one member at a time, and then goes back. Each member applies
// compressed commands of both releases, and opens the blob files of the other. The witness confirms writes, and the
// standby doesn't get a vote. Each release restores the native snapshot files of the other.
func TestRollingUpgradeWithRegions(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel()
	r := startRegions(t, released)
	var values []string
	write := func(m *member) {
		value := strings.Repeat(fmt.Sprint("large ", len(values)), 1000)
		put(t, dial(t, m), fmt.Sprint("key", len(values)), value)
		values = append(values, value)
	}
	expectValues := func(m *member) {
		c := dial(t, m)
		for i, want := range values {
			if get(t, c, fmt.Sprint("key", i)) != want {
				t.Fatalf("%s has a wrong value for key%d", m.Name, i)
			}
		}
	}
	write(r.east[0])
	for round, binary := range []string{today, released} {
		for _, m := range r.all() {
			if code := m.term(); code != 0 {
				t.Fatalf("%s: exit %d", m.Name, code)
			}
			if m != r.witness {
				m.expectBlobFiles(true)
			}
			write(follower(r.east, m))
			m.Program = binary
			m.start()
			r.awaitHealthy(t)
			for _, reader := range r.withData() {
				expectValues(reader)
			}
		}
		file := filepath.Join(t.TempDir(), "native")
		r.standby.commandWithToken("snapshot", "save", file, "--format=native")
		restored := restoreWith(t, []string{released, today}[round], file)
		expectValues(restored)
		restored.expectBlobFiles(true)
		restored.Kill()
	}
}

// makeRegionDirectories writes the data directories of such a cluster, with the addresses and the token of each member.
// The standby has missed a write. As for makeWitnessDirectories, the test that reads the files is in server/cli.
func makeRegionDirectories(t *testing.T, program, out string) {
	t.Helper()
	r, files := startRegions(t, program), t.TempDir()
	n1 := r.east[0]
	n1.commandWithToken("cert", "client", "limited", "--max-ttl=48h", "--dir", t.TempDir())
	n1.commandWithToken("cert", "client", "proxy", "--proxy", "--dir", t.TempDir())
	put(t, dial(t, n1), "/all", "1")
	same(t, n1, r.standby)
	eventually(t, "the standby has saved its lag", func() bool {
		_, err := os.Stat(filepath.Join(r.standby.Dir, "lag"))
		return err == nil
	})
	r.standby.term()
	put(t, dial(t, n1), "/east", "2")
	same(t, n1, r.east[1])
	for _, m := range r.all() {
		m.Kill()
	}
	for _, m := range r.all() {
		if err := os.Rename(m.tokenFile(), m.moveTo(files)+".token"); err != nil {
			t.Fatal(err)
		}
	}
	pack(t, files, filepath.Join(out, "regions.tar.gz"))
}
