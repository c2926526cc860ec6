package adminapi

import (
	"sync"
	"time"

	"github.com/musterhq/muster/event"
)

// maxEvents is how many events a Recorder keeps.
const maxEvents = 512

// Recorded is an event in the response to GET /v1/events.
type Recorded struct {
	Time  time.Time   `json:"time"`
	Kind  string      `json:"kind"`
	Text  string      `json:"text"`
	Event event.Event `json:"event"`
}

// Recorder keeps the latest 512 events. The zero value is ready, and safe for concurrent use.
type Recorder struct {
	mu     sync.Mutex
	events []Recorded // oldest first
}

// Add records an event. It can be used as muster.Config.OnEvent.
func (r *Recorder) Add(e event.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, Recorded{Time: time.Now(), Kind: e.Kind(), Text: e.Text(), Event: e})
	r.events = r.events[max(0, len(r.events)-maxEvents):]
}

// Events returns a copy of the recorded events, oldest first.
func (r *Recorder) Events() []Recorded {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]Recorded{}, r.events...)
}
