package largestore

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/bench/internal/measure"
)

func TestTablesShowMissedAimsAndFailedSteps(t *testing.T) {
	report := func(system, size, step string, w measure.Window, failed ...string) *measure.Report {
		return &measure.Report{
			Title: Prefix + step, Size: size, Systems: []string{system}, Samples: []measure.Sample{{Window: w}}, Failed: failed,
		}
	}
	got := Tables([]*measure.Report{
		report("etcd", "3000 MB", Hash, measure.Window{CPUSeconds: 1}),
		report("muster", "3000 MB", Hash, measure.Window{CPUSeconds: 2}),
		report("muster", "30000 MB", Hash, measure.Window{CPUSeconds: 30, Ops: 9, Errors: 1, P99: 20}),
		report("muster", "30000 MB", Start, measure.Window{Seconds: 1}),
		report("muster", "30000 MB", Join, measure.Window{}, "timeout"),
		report("muster", "30000 MB", Space, measure.Window{Space: &measure.Space{InUse: measure.Shrinking{Seconds: 60}}}),
	})
	for _, want := range []string{
		"| CPU time against 3 GB: hash | at most 12 times | **15.0 times** |",
		"**1 of 10 failed; 20 ms**",
		"| 2 s | 1.00 s |",
		"| join | muster, 30 GB | **the step failed** |",
		"**in use: after 60 s; on disk: not reached**",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%swant %s", got, want)
		}
	}
}
