package process

import (
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// exportsMetric waits until a line of m's metrics begins with the text.
func exportsMetric(t *testing.T, m *member, text string) {
	t.Helper()
	eventually(t, m.Name+" exports "+text, func() bool {
		resp, err := (&http.Client{Timeout: attempt}).Get("http://" + m.Client + "/metrics")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		b, _ := io.ReadAll(resp.Body)
		return strings.Contains(string(b), "\n"+text)
	})
}

// Without any flag and without further writes, a member that has one revision too many is
// reported. The other members go on serving.
func TestDifferingMemberIsReportedByDefault(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	put(t, dial(t, ms...), "a", "1")
	bad := ms[2]
	same(t, ms[0], bad)
	bad.term()
	tamper(t, filepath.Join(bad.Dir, "machine"))
	bad.start()
	for _, m := range ms {
		logsError(t, m, "the data of n3 differs")
		exportsMetric(t, m, "muster_data_differs 1")
		eventually(t, "only n3 is unhealthy", func() bool {
			var h struct{ Health, Reason string }
			return m.get("/health", &h) == nil && (h.Health == "false") == (m == bad)
		})
	}
	out, code := muster(t, "snapshot", "save", filepath.Join(t.TempDir(), "db"), "--endpoint", bad.Client)
	if code == 0 || !strings.Contains(out, "from another member") {
		t.Errorf("snapshot save: exit code %d: %s", code, out)
	}
	eventually(t, "n3 gives up leadership", func() bool {
		muster(t, "transfer", bad.Name, "--endpoint", ms[0].Client)
		return strings.Contains(bad.Output(), "has transferred leadership, because its data differs")
	})
	put(t, dial(t, ms[0]), "a", "2")
	bad.discardData()
	bad.start("--join-only")
	for _, m := range ms {
		exportsMetric(t, m, "muster_data_differs 0")
	}
}

// A store that a release has written compares equal to one that today's build has written.
func TestStoreOfReleaseDoesNotDiffer(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	for _, m := range ms[1:] {
		m.Program = testproc.LastRelease.Muster(t)
	}
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	writeReleased(t, dial(t, ms[0]))
	exportsMetric(t, ms[0], "muster_data_compared_timestamp_seconds")
	for _, m := range ms[1:] {
		m.term()
		m.Program = ms[0].Program
		m.start()
		ready(t, m)
	}
	for _, m := range ms {
		exportsMetric(t, m, "muster_data_compared_timestamp_seconds")
	}
	for _, m := range ms {
		if strings.Contains(m.Output(), "data_differs") {
			t.Errorf("%s reports a difference", m.Name)
		}
	}
}

// Each release answers the other's requests for hashes, and understands its verdicts.
func TestWrongLeaderResignsBesideReleasedMembers(t *testing.T) {
	depth.Slow(t)
	for name, wrongIsReleased := range map[string]bool{"the release is wrong": true, "today's build is wrong": false} {
		t.Run(name, func(t *testing.T) {
			ms := founders(t, 3)
			bad := ms[2]
			for _, m := range ms {
				if (m == bad) == wrongIsReleased {
					m.Program = testproc.LastRelease.Muster(t)
				}
				m.start()
			}
			ready(t, ms...)
			put(t, dial(t, ms...), "a", "1")
			same(t, ms[0], bad)
			bad.term()
			tamper(t, filepath.Join(bad.Dir, "machine"))
			bad.start("--no-data-comparison")
			for _, m := range ms {
				logsError(t, m, "the data of n3 differs")
			}
			eventually(t, "n3 gives up leadership", func() bool {
				muster(t, "transfer", bad.Name, "--endpoint", ms[0].Client)
				return strings.Contains(bad.Output(), "has transferred leadership, because its data differs")
			})
		})
	}
}
