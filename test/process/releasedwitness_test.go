package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// startWithWitness starts two members with data and a witness, which is the last of ms, and waits until they are
// healthy.
func startWithWitness(t *testing.T, program string, ms []*member) {
	t.Helper()
	ms[2].Flags = append(slices.Clip(ms[2].Flags), "--witness")
	for _, m := range ms {
		m.Program = program
		m.start()
	}
	ready(t, ms...)
	trio{members: ms}.awaitHealthy(t)
}

// Two members and a witness, with a quota and backups, are upgraded one at a time, and then all go back. While a member
// with data is down, the witness confirms writes, for a leader of its own release and of the other. Both releases
// enforce the quota and continue the series of backups, and each restores what the other has written.
func TestRollingUpgradeWithWitnessAndQuotas(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel()
	ms, target := founders(t, 3), t.TempDir()
	startWithWitness(t, released, ms)
	data, witness := ms[:2], ms[2]
	fillQuotaWithBackups(t, data[0], target)
	series := data[0].backupRecord().Series

	written := 0
	for round, binary := range []string{today, released} {
		other := []string{released, today}[round]
		for _, m := range []*member{data[0], witness, data[1]} {
			if code := m.term(); code != 0 {
				t.Fatalf("%s: exit %d", m.Name, code)
			}
			key := fmt.Sprint("/while down/", written)
			put(t, dial(t, follower(data, m)), key, "value of "+key)
			written++
			m.Program = binary
			m.start()
			trio{members: ms}.awaitHealthy(t)
			for _, reader := range data {
				expectReleases(t, reader, ms, today)
				full(t, dial(t, reader), "/while down/", written)
				expectQuotas(t, reader, fullQuota)
				expectRefusedByQuota(t, reader, "/keys/more", "")
			}
		}

		hold := fmt.Sprint("round-", round)
		data[0].command("backup", "hold", hold)
		putAndShip(t, data[0], dial(t, data[0]), "/round/", round)
		data[0].command("backup", "verify")
		if got := data[0].backupRecord(); got.Series != series || len(got.Holds) != round+2 {
			t.Fatalf("the backups have the record %+v, want the series %s and %d holds", got, series, round+2)
		}
		eventually(t, "the other release finds the hold in the catalog", func() bool {
			return strings.Contains(runProgram(t, other, "backup", "list", "--from", target), hold)
		})
		expectHeldState(t, other, target)
		restored := restoreWith(t, other, "--from", target)
		expectQuotas(t, restored, fullQuota)
		full(t, dial(t, restored), "/while down/", written)
		full(t, dial(t, restored), "/round/", round+1)
		restored.Kill()
	}
}

// expectReleases checks that `muster status` shows which members run today's program. The last member is a witness.
func expectReleases(t *testing.T, asked *member, ms []*member, today string) {
	t.Helper()
	for i, m := range ms {
		release := regexp.QuoteMeta(strings.Fields(runProgram(t, m.Program, "--version"))[2])
		if i == len(ms)-1 && ms[0].Program != today && ms[1].Program != today {
			release += "|unknown"
		}
		row := regexp.MustCompile(`(?m)^\w{16} +` + m.Name + ` .* (` + release + `)$`)
		eventually(t, fmt.Sprintf("the status at %s matches %s", asked.Name, row), func() bool {
			return row.MatchString(runProgram(t, today, "status", "--endpoint", asked.Client))
		})
	}
}

// makeWitnessDirectories writes the data directories of two members and a witness. The member n2 has missed a write
// that the witness has confirmed.
//
// A member dials the addresses in its directory, which another process may have by then. So the test that reads the
// directories is in server/cli, where the network is in memory.
func makeWitnessDirectories(t *testing.T, program, out string) {
	t.Helper()
	files, ms := t.TempDir(), founders(t, 3)
	startWithWitness(t, program, ms)
	c := dial(t, ms[0])
	put(t, c, "/both", "1")
	same(t, ms[0], ms[1])
	ms[1].term()
	put(t, c, "/only-n1", "2")
	ms[0].Kill()
	ms[2].Kill()
	for _, m := range ms {
		m.moveTo(files)
	}
	pack(t, files, filepath.Join(out, "witness.tar.gz"))
}

// moveTo moves the data directory of a stopped member into the directory files, and returns its new path. The member's
// addresses are written to a file beside it.
func (m *member) moveTo(files string) string {
	m.t.Helper()
	dir := filepath.Join(files, m.Name)
	err := errors.Join(os.Rename(m.Dir, dir), os.WriteFile(dir+".addresses", []byte(m.Client+" "+m.Peer), 0o600))
	if err != nil {
		m.t.Fatal(err)
	}
	return dir
}
