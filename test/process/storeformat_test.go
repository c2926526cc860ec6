package process

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const format1, format2 = "--store-format=1", "--store-format=2"

// format2Feature is what release 0.6.0 requires before it writes blob files.
const format2Feature = "store-format-2"

// awaitFormat2 waits until m, which runs release 0.6.0, has made its cluster require store format 2.
func (m *member) awaitFormat2() {
	m.t.Helper()
	eventually(m.t, "the cluster switches", func() bool { return strings.Contains(m.Output(), "has switched to store format 2") })
}

// expectBlobFiles checks whether m's store has blob files.
func (m *member) expectBlobFiles(want bool) {
	m.t.Helper()
	if files, _ := filepath.Glob(filepath.Join(m.Dir, "machine", "db-*", "*.blob")); len(files) > 0 != want {
		m.t.Fatalf("%s has the blob files %q", m.Name, files)
	}
}

// Today's build writes blob files and compressed commands without requiring a feature. Release 0.6.0 must read them in
// the log, in a snapshot and in its own directory after a downgrade, whatever its own format is.
func TestStoreFormatsBesideTheLastRelease(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel()
	for name, c := range map[string]struct{ founder, format string }{
		"released with format 1": {released, format1},
		"released with format 2": {released, format2},
		"founded today":          {today, "--store-format=0"},
	} {
		t.Run(name, func(t *testing.T) {
			ms, keys := founders(t, 3), 0
			value := func(key int) string { return strings.Repeat(fmt.Sprint("large ", key), 1000) }
			// exchange puts a large value through each member, and reads all values at each member.
			exchange := func() {
				t.Helper()
				ready(t, ms...)
				for _, m := range ms {
					put(t, dial(t, m), fmt.Sprint("key", keys), value(keys))
					keys++
				}
				for _, m := range ms {
					client := dial(t, m)
					for key := range keys {
						if get(t, client, fmt.Sprint("key", key)) != value(key) {
							t.Fatalf("%s has a wrong value for key%d", m.Name, key)
						}
					}
				}
			}
			restart := func(m *member, program string, flags ...string) {
				t.Helper()
				if code := m.term(); code != 0 {
					t.Fatalf("%s: exit %d", m.Name, code)
				}
				m.Program = program
				m.start(flags...)
				exchange()
			}
			for _, m := range ms {
				m.Program = c.founder
				m.start(c.format)
			}
			if c.format == format2 {
				eventually(t, "the cluster requires format 2", func() bool {
					s, err := ms[0].status()
					return err == nil && s.Features.Has(format2Feature)
				})
			}
			exchange()

			// Without the flag, ms[1] obeys the file keeps-format-1, which the last release has written.
			for range 2 { // the second stop flushes what today's build has applied
				restart(ms[0], today, format2)
				restart(ms[1], today)
			}
			ms[0].expectBlobFiles(true)
			ms[1].expectBlobFiles(c.format != format1)

			// A new member of the release gets a snapshot with blob files.
			eventually(t, ms[0].Name+" leads", func() bool {
				l := leader(t, ms)
				if s, err := ms[0].status(); err == nil && l != ms[0] {
					ctx, cancel := context.WithTimeout(t.Context(), attempt)
					defer cancel()
					_, _ = dial(t, l).MoveLeader(ctx, uint64(s.Self.ID)) // the next round shows the outcome
				}
				return l == ms[0]
			})
			joiner := newMember(t, "n4", "--join-only", "--seeds", ms[0].Peer, c.format)
			joiner.Program = released
			joiner.start()
			ms = append(ms, joiner)
			exchange()
			joiner.expectBlobFiles(true)

			// After a crash, the release also applies the compressed commands in the log again.
			for _, m := range ms[:3] {
				m.Kill()
				m.Program = released
				m.start(c.format)
				exchange()
			}
			if s, err := ms[0].status(); err != nil || s.Features.Has(format2Feature) != (c.format == format2) {
				t.Errorf("the cluster requires the features %q (%v)", s.Features, err)
			}
		})
	}
}
