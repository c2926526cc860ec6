package undo

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

func TestALoopOfDeletesIsUndoneFromItsStart(t *testing.T) {
	var s Suggester
	at := archive.Point{Time: time.Unix(0, 0)}
	add := func(key string, deleted bool) {
		at.Revision, at.Time = at.Revision+1, at.Time.Add(time.Second)
		s.Add(archive.Event{Point: at, Key: []byte(key), Count: 1, Deleted: deleted})
	}
	for i := range 50 { // a queue is no run
		add(fmt.Sprint("/queue/", i), false)
		add(fmt.Sprint("/queue/", i), true)
	}
	at.Time = at.Time.Add(time.Minute)
	for i := range 20 {
		add(fmt.Sprint("/users/", i), true)
		add("/heartbeat", false)
	}
	if got := s.Suggestions()[0]; got.Revision != 101 || string(got.Prefix) != "/users/" || got.OneKey || !got.KeepNew {
		t.Errorf("the first suggestion is %+v", got)
	}
}
