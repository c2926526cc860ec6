package diagnose

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/reasoncode"
)

func TestDoubt(t *testing.T) {
	const self, other = 1, 2
	for name, c := range map[string]struct {
		why      Reason
		degraded *cluster.Degraded
		want     string
	}{
		"unrelated reason":   {why: Reason{Code: "apply_slow"}},
		"other member wrong": {why: Reason{Code: reasoncode.DataDiffers, Peer: other}},
		"this member wrong":  {why: Reason{Code: reasoncode.DataDiffers, Peer: self}, want: reasoncode.DataDiffers},
		"no majority":        {why: Reason{Code: reasoncode.StateDiffers}, want: reasoncode.StateDiffers},
		"logs differ":        {why: Reason{Code: reasoncode.ConflictLogsDiffer, Peer: other}, want: reasoncode.ConflictLogsDiffer},
		"fewer copies":       {degraded: &cluster.Degraded{Copies: 1}},
		"below min-copies":   {degraded: &cluster.Degraded{Copies: 1, Refused: true}, want: reasoncode.WritesRefused},
	} {
		st := &cluster.Status{Degraded: c.degraded}
		st.Self.ID = self
		if code, lines := Doubt(st, []Reason{c.why}); code != c.want || (len(lines) == 0) != (c.want == "") {
			t.Errorf("%s: got %q, %q; want the code %q", name, code, lines, c.want)
		}
	}
}
