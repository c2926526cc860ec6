package advice

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestRecoverySaysFromWhenWritesMayBeLost(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for format, pattern := range map[string]string{
		"table": `Writes acknowledged after (\S+)`,
		"json":  `(?s)"bump_revision".*"complete_as_of": ?"([^"]+)"`,
	} {
		inWorld(t, func(w *world) {
			eastAndWest(w)
			time.Sleep(2 * time.Second)
			if out := w.run("n1", "status"); !strings.Contains(out, "west: standby, lag 0") {
				w.t.Errorf("the status lacks the lag:\n%s", out)
			}
			cut := time.Now()
			w.cutRegions()
			w.run("n1", "put lost 1")
			w.stop(eastHosts)
			time.Sleep(5 * time.Second)

			out := w.run("n4", "recover quorum --yes -o "+format)
			match := regexp.MustCompile(pattern).FindStringSubmatch(out)
			if match == nil {
				w.t.Fatalf("the output lacks the time:\n%s", out)
			}
			bound, err := time.Parse(time.RFC3339, match[1])
			if early := cut.Sub(bound); err != nil || early < 0 || early > 2*time.Second {
				w.t.Errorf("complete as of %v, but cut off at %v: %v", bound, cut, err)
			}
		})
	}
}
