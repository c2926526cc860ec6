package process

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

const (
	noScrub      = "--scrub-interval=-1s"
	randomValues = 20
)

// putRandomValues writes values that don't compress, and that fill several blocks of a file.
func putRandomValues(t *testing.T, m *member) {
	c, random, value := dial(t, m), rand.NewChaCha8([32]byte{}), make([]byte, 16<<10)
	for i := range randomValues {
		random.Read(value)
		put(t, c, fmt.Sprint("random/", i), string(value))
	}
}

// scanRandomValues checks that each member has all values, and has printed no stack trace.
func scanRandomValues(t *testing.T, ms ...*member) {
	t.Helper()
	for _, m := range ms {
		c := dial(t, m)
		retryUnavailable(t, "scan "+m.Name, func(ctx context.Context) error {
			resp, err := c.Get(ctx, "random/", clientv3.WithPrefix())
			if err == nil && len(resp.Kvs) != randomValues {
				t.Fatalf("%s has %d keys", m.Name, len(resp.Kvs))
			}
			return err
		})
		if strings.Contains(m.Output(), ".go:") {
			t.Errorf("%s has printed a stack trace", m.Name)
		}
	}
}

// overwrite overwrites 8 bytes in the middle of the largest file that matches one of the patterns.
func (m *member) overwrite(patterns ...string) {
	m.t.Helper()
	var files []string
	for _, pattern := range patterns {
		found, _ := filepath.Glob(filepath.Join(m.Dir, pattern))
		files = append(files, found...)
	}
	largest, size := "", 0
	for _, file := range files {
		b, _ := os.ReadFile(file)
		if n := len(bytes.TrimRight(b, "\x00")); n > size {
			largest, size = file, n
		}
	}
	f, err := os.OpenFile(largest, os.O_WRONLY, 0)
	if err != nil {
		m.t.Fatalf("%s: %v", patterns, err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte("damaged!"), int64(size/2)); err != nil {
		m.t.Fatal(err)
	}
}

// repaired waits until the member's metrics count n repairs.
func (m *member) repaired(n int) {
	m.t.Helper()
	eventually(m.t, fmt.Sprintf("%s has made %d repairs", m.Name, n), func() bool {
		if err := m.Alive(); err != nil {
			m.t.Fatal(err)
		}
		resp, err := (&http.Client{Timeout: attempt}).Get("http://" + m.Client + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		return bytes.Contains(b, fmt.Appendf(nil, "muster_damage_found_total %d\n", n)) &&
			bytes.Contains(b, fmt.Appendf(nil, "muster_damage_repaired_total %d\n", n))
	})
}

// withTables starts the members and gives each a table and a blob file, which a stop writes.
func withTables(t *testing.T, ms []*member, flags ...string) {
	for _, m := range ms {
		m.start(flags...)
	}
	ready(t, ms...)
	putRandomValues(t, ms[0])
	scanRandomValues(t, ms...)
	for _, m := range ms {
		m.term()
		m.expectBlobFiles(true)
		m.start(flags...)
		ready(t, ms...)
	}
}

func TestDamagedLeaderAndReplacedMember(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	withTables(t, ms, noScrub)
	damaged := leader(t, ms)
	replaced := follower(ms, damaged)
	damaged.overwrite("machine/db-*/*.blob")
	replaced.Kill()
	replaced.wipe()
	replaced.start()
	ready(t, replaced)
	scanRandomValues(t, ms...)
	damaged.repaired(1)
	replaced.repaired(0)
	if out, _ := muster(t, "why", "--output=json", "--endpoint", damaged.Client); !strings.Contains(out, "damage_repaired") {
		t.Errorf("muster why: %s", out)
	}
	var events []struct{ Kind string }
	if err := damaged.get("/v1/events", &events); !strings.Contains(fmt.Sprint(events), "damage_found") {
		t.Errorf("events: %v, %v", events, err)
	}
}

// The founder's flags and its snapshot name no other member.
func TestDamagedFounderRejoinsItsCluster(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	m := newMember(t, "n1", "--single")
	m.start()
	ms := []*member{m}
	for _, name := range []string{"n2", "n3"} {
		ms = append(ms, newMember(t, name, "--join-only", "--seeds", m.Peer))
		ms[len(ms)-1].start()
	}
	id := ready(t, ms...)
	voters(t, m, 3)
	putRandomValues(t, m)
	scanRandomValues(t, ms...)
	m.Kill()
	ms[1].Kill()
	// The member would repair an old entry by itself.
	if err := os.Truncate(filepath.Join(m.Dir, "log", "00000001.log"), 20); err != nil {
		t.Fatal(err)
	}
	m.start()
	eventually(t, "n1 waits for a quorum", func() bool {
		out, _ := muster(t, "why", "--output=json", "--endpoint", m.Client)
		return strings.Contains(out, "damage_needs_quorum")
	})
	if code := m.term(); code != 0 {
		t.Errorf("exit code %d after SIGTERM", code)
	}
	m.start()
	ms[1].start()
	m.repaired(1)
	if ready(t, ms...) != id {
		t.Error("n1 is in another cluster")
	}
	scanRandomValues(t, ms...)
}

// After a crash, a log without its end looks like an interrupted write. Only the leader knows better.
func TestTruncatedLogAfterKill(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	putRandomValues(t, ms[0])
	scanRandomValues(t, ms...)
	m := follower(ms, leader(t, ms))
	m.Kill()
	if err := os.Truncate(filepath.Join(m.Dir, "log", "00000001.log"), 100<<10); err != nil {
		t.Fatal(err)
	}
	m.start()
	scanRandomValues(t, ms...)
}

func TestDiskThatKeepsFailing(t *testing.T) {
	t.Parallel()
	t.Run("table", func(t *testing.T) { keepDamaging(t, format1, ".sst") })
	t.Run("blob file", func(t *testing.T) { keepDamaging(t, format2, ".blob") })
}

// keepDamaging damages the file with the values, which at first has the given suffix. A repair may write them to a table.
func keepDamaging(t *testing.T, format, suffix string) {
	t.Parallel()
	m := newMember(t, "n1", "--single", format)
	m.start()
	putRandomValues(t, m)
	restartDamaged := func(flags ...string) {
		m.term()
		m.overwrite("machine/db-*/*.sst", "machine/db-*/*.blob")
		m.start(flags...)
	}
	for n := 1; n <= 5; n++ {
		restartDamaged(noScrub)
		scanRandomValues(t, m) // this read finds the damage
		m.repaired(n)
	}
	if !strings.Contains(m.Output(), suffix+": ") {
		t.Errorf("the member has found no damaged %s file", suffix)
	}
	restartDamaged() // the scrub finds it
	if code := m.exit(); code != exitData {
		t.Fatalf("exit code %d, want %d", code, exitData)
	}
	if aside, _ := filepath.Glob(filepath.Join(m.Dir, "damaged", "*", "db-*")); len(aside) != 1 {
		t.Errorf("set aside: %q, want one database", aside)
	}
	record := filepath.Join(m.Dir, "repairs")
	refused(t, m, exitData, "keeps damaging", record)
	if err := os.Remove(record); err != nil {
		t.Fatal(err)
	}
	m.start()
	scanRandomValues(t, m)
	m.repaired(1)
}
