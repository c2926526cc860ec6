package listener

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

// A connection that is not known to have a stream may be closed for a new one, and its lease would expire.
func TestChunkedRenewalsAreAStream(t *testing.T) {
	for length, want := range map[int64]bool{-1: true, 20: false} {
		r := httptest.NewRequest(http.MethodPost, "/v3/lease/keepalive", nil)
		if r.ContentLength = length; isEndless(r) != want {
			t.Errorf("with the content length %d, isEndless returns %t", length, !want)
		}
	}
}
