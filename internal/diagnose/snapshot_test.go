package diagnose

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

func TestDoubt(t *testing.T) {
	const self, other = 1, 2
	for name, c := range map[string]struct {
		why      Reason
		degraded *cluster.Degraded
		want     string
	}{
		"unrelated reason":   {why: Reason{Code: event.CodeApplySlow}},
		"other member wrong": {why: Reason{Code: event.CodeDataDiffers, Peer: other}},
		"this member wrong":  {why: Reason{Code: event.CodeDataDiffers, Peer: self}, want: event.CodeDataDiffers},
		"no majority":        {why: Reason{Code: event.CodeStateDiffers}, want: event.CodeStateDiffers},
		"logs differ":        {why: Reason{Code: event.CodeConflictLogsDiffer, Peer: other}, want: event.CodeConflictLogsDiffer},
		"fewer copies":       {degraded: &cluster.Degraded{Copies: 1}},
		"below min-copies":   {degraded: &cluster.Degraded{Copies: 1, Refused: true}, want: event.CodeWritesRefused},
	} {
		st := &cluster.Status{Degraded: c.degraded}
		st.Self.ID = self
		if code, lines := Doubt(st, []Reason{c.why}); code != c.want || (len(lines) == 0) != (c.want == "") {
			t.Errorf("%s: got %q, %q; want the code %q", name, code, lines, c.want)
		}
	}
}
