package server

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestWhyNamesASlowWrite(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := newVirtualCluster(t).servers["n1"]
		slowWrite := func() string {
			for _, r := range s.explain(httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v1/why", nil), true).Reasons {
				if r.Code == reasoncode.WriteSlow {
					return r.Text
				}
			}
			return ""
		}
		done := s.callbacks.rangeWrites.OnExecute(kv.Caller{}, &pb.DeleteRangeRequest{Key: []byte("\x1b[2J/"), RangeEnd: []byte("\x1b[2J0")})
		time.Sleep(2 * time.Second)
		done()
		if text := slowWrite(); !strings.Contains(text, "a delete") || !strings.Contains(text, `"\x1b[2J/"`) {
			t.Errorf("why says %q", text)
		}
		if time.Sleep(20 * time.Second); slowWrite() != "" {
			t.Error("why still names the write")
		}
	})
}
