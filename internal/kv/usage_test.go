package kv

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func (d *driver) expectUsage(prefix string, limit int, want string) {
	d.Helper()
	u, err := d.Usage(d.Context(), []byte(prefix), limit)
	must(d, err)
	got := []string{fmt.Sprint(u.Total)}
	for _, c := range u.Children {
		got = append(got, fmt.Sprintf("%q %t %v", c.Name, c.IsPrefix, c.Usage))
	}
	if u.OtherChildren > 0 {
		got = append(got, fmt.Sprintf("%d others %v", u.OtherChildren, u.Others))
	}
	if got := strings.Join(got, ", "); got != want {
		d.Errorf("usage of %q:\n got %s\nwant %s", prefix, got, want)
	}
}

func TestUsageListsTheLargestChildren(t *testing.T) {
	d := newDriver(t)
	d.expectUsage("", 9, "{0 0 0 0}")
	for _, key := range []string{"a", "a/", "a/b/c", "a/b/d", "a/\x00", "a0", "\xff\xff"} {
		d.put(key, "1")
	}
	d.expectUsage("a/", 9, `{4 19 0 0}, "a/b/" true {2 12 0 0}, "a/\x00" false {1 4 0 0}, "a/" false {1 3 0 0}`)
	d.expectUsage("", 2, `{7 27 0 0}, "a/" true {4 19 0 0}, "a0" false {1 3 0 0}, 2 others {2 5 0 0}`)
	d.expectUsage("\xff", 0, `{1 3 0 0}, 1 others {1 3 0 0}`)
	d.put(strings.Repeat("x", maxChildName+1), "")
	d.expectUsage("x", 9, `{1 4097 0 0}, 1 others {1 4097 0 0}`)
}

func TestUsageCountsHistoryUntilItIsCompacted(t *testing.T) {
	d := newDriver(t)
	d.put("a", strings.Repeat("v", 999))
	d.put("a", "22")
	d.put("b", "333")
	d.delete("b")
	d.expectUsage("", 9, `{1 3 3 1005}, "a" false {1 3 1 1000}, "b" false {0 0 2 5}`)
	d.do(&pb.CompactionRequest{Revision: 4})
	d.expectUsage("", 9, `{1 3 2 5}, "b" false {0 0 2 5}, "a" false {1 3 0 0}`)
	d.do(&pb.CompactionRequest{Revision: 5})
	d.expectUsage("", 9, `{1 3 0 0}, "a" false {1 3 0 0}`)
}

func TestUsageEndsWithItsContext(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := d.Usage(ctx, nil, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}
