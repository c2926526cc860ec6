package clustercmd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/top"
)

var defaultQuery = top.Query{Sort: top.ByLoad, Limit: top.DefaultLimit}

func TestTopTable(t *testing.T) {
	rates := top.Rates{Writes: 1200.4, Reads: 0.3, Bytes: 5 << 20, ReadTime: 0.02, Waited: 2.5, Streams: 900}
	got := formatTop(top.Report{
		Time:     time.Now(),
		Members:  []top.Member{{Name: "n1"}, {Name: "n\x1b2", Err: "did not respond"}},
		Total:    rates,
		Prefixes: []top.Row{{Name: "a/", Client: "ann@h", Rates: rates}, {}},
		Keys:     []top.Row{{Name: `a/\xff`, Truncated: true}, {Name: "a/very/long/name/that/does/not/fit", Client: "h"}},
	}, defaultQuery, 80)
	const want = `Per second in the whole cluster, sorted by load; * is held, not per second
Not counted: n\x1b2 did not respond

WRITES  BYTES       READ-TIME  WAIT    STREAMS*
1200    5.0 MiB     20 ms      2.5 s   900       all requests

                                                 PREFIXES
1200    5.0 MiB     20 ms      2.5 s   900       a/  by ann@h
-       -           -          -       -         (other)

                                                 KEYS
-       -           -          -       -         a/\xff…
-       -           -          -       -         a/very/long/name/tha…es/not/fit
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestTopRefreshesUntilItIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rows := slices.Repeat([]top.Row{{Name: "x"}}, 10)
		report := top.Report{Prefixes: rows, Users: rows, Hosts: rows, Keys: rows, Methods: rows, Causes: rows}
		refused := &admin.Error{Code: admin.CodePermissionDenied}
		results := []error{errors.New("no response"), nil, refused}
		var out strings.Builder
		screen := &cmdline.Screen{Out: &out, Size: func() (int, int) { return 80, 23 }}
		err := refreshTop(t.Context(), screen, report, defaultQuery, func(context.Context) (_ top.Report, err error) {
			err, results = results[0], results[1:]
			return report, err
		})
		frames := strings.Split(out.String(), "\x1b[H")[1:]
		if err != refused || len(frames) != 3 {
			t.Fatalf("error %v, frames %q", err, frames)
		}
		for i, want := range []string{"KEYS", "still trying: no response", "KEYS"} {
			if !strings.Contains(frames[i], want) || strings.Count(frames[i], "\n") > 23 {
				t.Errorf("frame %d lacks %q, or is too long: %q", i, want, frames[i])
			}
		}
	})
}
