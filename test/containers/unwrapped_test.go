package containers

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/emirpasic/gods/lists/doublylinkedlist"
	orderedmap "github.com/wk8/go-ordered-map/v2"

	"github.com/musterhq/muster/statemachine"
)

// These libraries have methods for JSON, so a program may put them into its state without a wrapper.
func TestJSONOfALibraryLosesNothingSilently(t *testing.T) {
	type event struct{ At time.Time }
	type unwrapped struct {
		Events  *orderedmap.OrderedMap[int, *event]
		Records *orderedmap.OrderedMap[int, record]
		Values  *doublylinkedlist.List
		Latest  *event
	}
	with := func(change func(*unwrapped)) member[unwrapped] {
		m := newMember[unwrapped](t, nil)
		m.apply(func(s *unwrapped) {
			s.Events, s.Records, s.Values = orderedmap.New[int, *event](), orderedmap.New[int, record](), doublylinkedlist.New("a")
			s.Events.Set(1, &event{})
			s.Records.Set(1, record{ID: 1})
			change(s)
		})
		return m
	}
	reloaded(t, with(func(*unwrapped) {}))
	for field, change := range map[string]func(*unwrapped){
		"Events":  func(s *unwrapped) { s.Events.Set(2, &event{time.Unix(1, 0).In(time.FixedZone("CET", 3600))}) },
		"Records": func(s *unwrapped) { s.Records.Set(2, record{note: "unexported"}) },
		"Values":  func(s *unwrapped) { s.Values.Add(1) }, // becomes a float64
		"Latest":  func(s *unwrapped) { s.Latest = s.Events.Value(1) },
	} {
		if err := with(change).Checkpoint(t.TempDir()); !errors.Is(err, statemachine.ErrUnsavable) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: got %v", field, err)
		}
	}
}
