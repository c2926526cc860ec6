package event

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/units"
)

// CopiesChanged reports that writes are now stored on fewer disks than usual, or on the usual number again; see
// [cluster.Degraded]. Only the leader emits it.
type CopiesChanged struct {
	Degraded *cluster.Degraded `json:"degraded,omitempty"` // nil if writes are on the usual number of disks again
	Lacking  []string          `json:"lacking,omitempty"`  // the names of Degraded.Lacking
}

// Kind implements [Event].
func (CopiesChanged) Kind() string { return "copies_changed" }

// Text implements [Event].
func (e CopiesChanged) Text() string {
	if e.Degraded == nil {
		return "each write is on the usual number of disks again"
	}
	text := "each write is on only " + units.Count(e.Degraded.Copies, "disk")
	if e.Degraded.Refused {
		text = "writes are refused, because they would be on only " + units.Count(e.Degraded.Copies, "disk")
	}
	if len(e.Lacking) == 0 {
		return text
	}
	lacking := strings.Join(slices.Sorted(slices.Values(e.Lacking)), " and ")
	if e.Degraded.Refused {
		return fmt.Sprintf("%s: %s can't store them", text, lacking)
	}
	return fmt.Sprintf("%s: the witness votes in place of %s", text, lacking)
}
