package server

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
)

// A request that took long is told of, with what it was about; many of them are not
// many lines, and those that wait because they were asked to are none.
func TestSlowRequestsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &logged{}
		l := newSlowLog(slog.New(slog.NewTextHandler(out, nil)), func(string) bool { return false })
		call := func(method string, req any, takes time.Duration, err error) {
			time.Sleep(takes)
			l.add(t.Context(), method, req, takes, err)
		}
		key := []byte(strings.Repeat("k", 200))
		call("/v3lockpb.Lock/Lock", nil, time.Hour, nil)
		call("/etcdserverpb.KV/Range", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}, 300*time.Millisecond, nil)
		call("/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte("one")}, 300*time.Millisecond, nil)
		call("/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte("two")}, 300*time.Millisecond, nil)
		call("/etcdserverpb.KV/Put", &pb.PutRequest{Key: key, Value: []byte("secret")}, slowLogInterval, context.DeadlineExceeded)
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		if len(lines) != 2 || !strings.Contains(lines[0], "method=/etcdserverpb.KV/Range took=300ms key=a range_end=b") ||
			!strings.Contains(lines[1], "took=1s key="+string(key[:100])+"… err=\"context deadline exceeded\" others=2") {
			t.Errorf("%s", out)
		}
	})
}

// It is on unless it is turned off.
func TestSlowRequestsOfAServer(t *testing.T) {
	for _, tt := range []struct {
		than time.Duration
		told bool
	}{{1, true}, {-1, false}} {
		s, out := single(t, func(c *Config) { c.SlowRequest = tt.than })
		if err := putOver(t, s.ClientAddr(), nil, patience); err != nil {
			t.Fatal(err)
		}
		if tt.told {
			out.want(t, "method=/etcdserverpb.KV/Put")
		} else if strings.Contains(out.String(), "took long") {
			t.Errorf("it was turned off: %s", out)
		}
		s.Close()
	}
	if d := (Config{Node: muster.Config{}}).withDefaults().SlowRequest; d != 300*time.Millisecond {
		t.Errorf("default: %v", d)
	}
}
