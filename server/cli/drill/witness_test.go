package drill

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// With the setting "witness", the third host is a witness. So three founders are two members with data and a witness.
const witnessName = "n3"

func (m *member) isWitness() bool { return m.run.options.witness && m.Name == witnessName }

// hasWitness reports whether the cluster has a witness now.
func (r *run) hasWitness() bool { return slices.ContainsFunc(r.everyone(), (*member).isWitness) }

// degradations records until when each member has said, as the leader, that writes are on fewer disks than usual.
type degradations struct {
	mu    sync.Mutex
	until map[string]time.Time // zero while it lasts
}

func (d *degradations) note(member string, e event.Event) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if e, ok := e.(event.CopiesChanged); ok && e.Degraded != nil {
		d.until[member] = time.Time{}
	} else if ok {
		d.until[member] = time.Now()
	}
}

// endAll is called when the cluster is healthy. A leader that has crashed reports no end.
func (d *degradations) endAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for member, until := range d.until {
		if until.IsZero() {
			d.until[member] = time.Now()
		}
	}
}

// since reports whether the cluster has been degraded at or after the time t.
func (d *degradations) since(t time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, until := range d.until {
		if until.IsZero() || !until.Before(t) {
			return true
		}
	}
	return false
}

func (r *run) checkWitnessHasNoData() error {
	for _, m := range r.everyone() {
		if !m.isWitness() {
			continue
		}
		for _, name := range servertest.Files(m.Disk(), servertest.DataDir) {
			if b, _ := m.Disk().ReadFile(name); bytes.Contains(b, []byte(labelPrefix)) || bytes.Contains(b, []byte(registerPrefix)) {
				return fmt.Errorf("%s has a key or a value in %s", m.Name, name)
			}
		}
	}
	return nil
}
