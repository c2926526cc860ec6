package process

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Backup settings are stored as they were typed. This release and the last one each read what the other has stored.
func TestReleasesReadEachOthersSettings(t *testing.T) {
	t.Parallel()
	current, last := testproc.Muster(t), testproc.LastRelease.Muster(t)
	for name, programs := range map[string][2]string{"upgrade": {last, current}, "downgrade": {current, last}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMember(t, "n1", "--single")
			m.Program = programs[0]
			m.start()
			ready(t, m)
			m.command("backup", "set", "--to", t.TempDir(), "--every", "2 weeks", "--max-loss", "1.5 Minutes",
				"--keep", "1 day 12 hrs, 2 weeks, 6mo")
			m.command("policy", "set", "dead-after=2 weeks")
			m.term()

			m.Program = programs[1]
			m.start()
			ready(t, m)
			m.command("backup", "now") // needs settings that the member can parse
			out := strings.Join(strings.Fields(m.command("backup", "status")+m.command("policy")), " ")
			for _, want := range []string{
				"every 2 weeks", "1.5 Minutes", "dead-after 336h",
				"every moment for 36 hours, one backup per week for 2 weeks, one per month for 6 months",
			} {
				if !strings.Contains(out, want) {
					t.Errorf("%q is missing in: %s", want, out)
				}
			}
		})
	}
}
