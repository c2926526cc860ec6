package archive

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
)

// logs fails the test unless the log of s, in a short form, is want.
func (c *cluster) logs(s *Series, opt LogOptions, want string) {
	c.t.Helper()
	var got []string
	opt.Keys, opt.Match = c.keys, func(key []byte) bool { return string(key) != "other" }
	opt.Event = func(e Event) error {
		text := fmt.Sprintf("%s@%d", e.Key, e.Revision)
		if e.Deleted {
			text = fmt.Sprintf("-%d:%s", e.Count, text)
		}
		if e.LeaseEnded {
			text += fmt.Sprint(":lease", e.Lease)
		}
		got = append(got, text)
		return nil
	}
	opt.Unlisted = func(u Unlisted) error {
		kind := "gap"
		switch {
		case u.OnlyFull:
			kind = "full"
		case errors.Is(u.Err, ErrNoKey):
			kind = "nokey"
		case u.Err != nil:
			kind = "unreadable"
		}
		got = append(got, fmt.Sprintf("%s:%d-%d", kind, u.From.Revision+1, u.To.Revision))
		return nil
	}
	if err := Log(c.t.Context(), c, s, opt); err != nil || strings.Join(got, " ") != want {
		c.t.Errorf("got %s, error %v; want %s", got, err, want)
	}
}

// shipEach writes each key, and ships it in a file of its own.
func (c *cluster) shipEach(keys string) (files []File) {
	for key := range strings.FieldsSeq(keys) {
		c.put(key, "")
		files = append(files, c.ship())
	}
	return files
}

func TestLogListsEachChangeOnce(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.encrypt()
	c.put("/a1", "")
	c.full()
	c.upload(0)
	second := c.put("/a2", "")
	c.shipEach("other /a3")
	c.apply(kv.Encode(&pb.DeleteRangeRequest{Key: []byte("/"), RangeEnd: []byte("0")}))
	deleted := c.last()
	c.apply(kv.Encode(&pb.CompactionRequest{Revision: 6}))
	c.full()
	c.apply(kv.Encode(&pb.LeaseGrantRequest{ID: 9, TTL: 60}))
	c.apply(kv.Encode(&pb.PutRequest{Key: []byte("l"), Lease: 9}))
	c.apply(kv.Encode(&pb.LeaseRevokeRequest{ID: 9}))
	c.ship()
	s := c.series()
	s.Catalog.Holds = []Hold{{Name: "held", Position: second.Position.Seq}}
	c.logs(s, LogOptions{Until: must(s.ParseMoment("held", c.now))}, "/a1@2 /a2@3")
	c.logs(s, LogOptions{MaxDeletes: 2}, "/a1@2 /a2@3 /a3@5 -3:/a@6 l@7 -1:l@8:lease9")
	c.logs(s, LogOptions{MaxDeletes: 3, Since: Moment{Revision: 6}, Until: Moment{Revision: 6}}, "-1:/a1@6 -1:/a2@6 -1:/a3@6")
	c.logs(s, LogOptions{MaxDeletes: 2, Since: Moment{Time: second.Time}, Until: Moment{Time: deleted.Time}}, "/a2@3 /a3@5 -3:/a@6")
}

func TestLogContinuesAfterWhatItCannotList(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.remove(c.shipEach("a")[0])
	c.full()
	files := c.shipEach("b c d e f")
	c.remove(files[1])
	c.damage(files[3])
	c.put("g", "")
	c.full()
	c.logs(c.series(), LogOptions{}, "full:2-2 b@3 gap:4-4 d@5 unreadable:6-6 f@7 full:8-8")
	c.logs(c.series(), LogOptions{Since: Moment{Revision: 5}, Until: Moment{Revision: 5}}, "d@5")
}

func TestLogReadsMergedFiles(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.shipEach("a")
	c.encrypt()
	c.shipEach("b")
	c.encrypt()
	c.shipEach("c d e")
	before := c.series()
	merged := must(Merge(t.Context(), c, c.opt.Series, before.Changes))
	c.logs(c.series(), LogOptions{}, "a@2 nokey:3-3 c@4 d@5 e@6")

	content := c.read(merged)
	content[strings.Index(string(content), string(c.read(before.Changes[4])))-20] ^= 1
	c.write(merged.Name, content)
	c.logs(c.series(), LogOptions{}, "a@2 nokey:3-3 c@4 d@5 e@6")
	for _, f := range before.Changes {
		c.remove(f)
	}
	c.logs(before, LogOptions{Since: Moment{Revision: 4}}, "c@4 unreadable:5-5 e@6")
}

func TestLogRefusesOnlyLimitsThatDependOnAWrongClock(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.clocks = Clocks{Compared: true, Confirmed: true}
	c.shipEach("a b")
	since := c.tick()
	c.shipEach("c")
	unconfirmed := c.tick()
	c.clocks = Clocks{Compared: true, Other: time.Hour}
	for _, key := range []string{"d", "e"} {
		c.put(key, "")
		c.now = c.now.Add(-time.Hour)
		c.ship()
		c.now = c.now.Add(time.Hour)
	}
	c.shipEach("f")
	c.logs(c.series(), LogOptions{Since: Moment{Time: since}}, "c@4 d@5 e@6 f@7")
	wantError(t, Log(t.Context(), c, c.series(), LogOptions{Since: Moment{Time: unconfirmed}}), "not confirmed", "revisions")
}

func TestLogVerifiesALargeFileFirst(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	for _, key := range []string{"a", "b", "c"} {
		c.put(key, strings.Repeat("v", maxHeldBytes/2))
	}
	f := c.ship()
	c.logs(c.series(), LogOptions{Values: true}, "a@2 b@3 c@4")
	c.damage(f)
	c.logs(c.series(), LogOptions{Values: true}, "unreadable:2-4")
}
