package advice

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/event"
)

var settingsAdvice = []adviceCase{
	{"SettingsDiffer", "n2", func(w *world) { w.found(three); w.join("n3", "--max-txn-ops=1000") }, steps{
		"set the same value on all members": func(w *world) {
			w.join("n1", "--max-txn-ops=1000")
			w.join("n2", "--max-txn-ops=1000")
		},
	}},
}

func TestEachMemberNamesTheSettingsThatDiffer(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.set("n1", "--quota-backend-bytes=8GiB", "--auto-compaction-retention=1h")
		w.set("n2", "--auto-compaction-mode=revision", "--auto-compaction-retention=1000")
		w.set("n3", "--max-txn-ops=128", "--max-request-bytes=1572864", "--cache-bytes=8MiB") // none of these is reported
		w.found(three)
		w.join("n4", "--witness", "--max-txn-ops=5", "--election-timeout=2s")
		want := []string{
			"the members differ in --auto-compaction-retention: 1000 (mode revision) on n2; 1h (mode periodic) on n1; none on n3",
			"the members differ in --election-timeout: 1s on n1, n2 and n3; 2s on n4",
			"the members differ in --quota-backend-bytes: 8GiB on n1; none on n2 and n3",
		}
		for _, at := range w.running() {
			if got := texts(w.why(at), "settings_differ"); !slices.Equal(got, want) {
				t.Errorf("%s reports %q, want %q", at, got, want)
			}
		}
	})
}

// texts returns the texts of the reasons with the given code.
func texts(reasons []event.Reason, code string) (out []string) {
	for _, r := range reasons {
		if r.Code == code {
			out = append(out, r.Text)
		}
	}
	return out
}
