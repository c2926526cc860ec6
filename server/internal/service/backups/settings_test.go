package backups

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestMaxPendingIsANumberOrASize(t *testing.T) {
	for value, want := range map[string]int64{
		`65536`: 65536, `0`: 0, `null`: 0, `"2GiB"`: 2 << 30, `"0100000"`: 100_000, `"much"`: -1, `"-1"`: -1, `1e30`: -1,
	} {
		body := strings.NewReader(`{"to": "/b", "max_pending": ` + value + `}`)
		c, err := readChange(httptest.NewRequest(http.MethodPost, "/", body))
		refused := err != nil && strings.Contains(err.Error(), "max_pending")
		if refused != (want < 0) || !refused && (c.MaxPending != want || c.Location != "/b") {
			t.Errorf("%s: got %+v, %v; want %d", value, c, err, want)
		}
	}
}
