package engine

import (
	"encoding/json"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// Founding is the replicated record of how the cluster was created. It is stored as JSON: never rename a field.
type Founding struct {
	JumpAbove        int64 `json:"jump_above,omitempty"`   // if not 0, the revision has yet to jump above this one
	KeepHistory      bool  `json:"keep_history,omitempty"` // that jump doesn't mark the history as compacted
	InitialRetention bool  `json:"initial_retention,omitempty"`
}

// FoundingKey returns the Pebble key of the [Founding] record.
func FoundingKey() []byte { return mvcc.MetaKey("founding") }

// Encode returns the stored form of f.
func (f Founding) Encode() []byte {
	b, _ := json.Marshal(f) // never fails for these types
	return b
}

// ReadFounding reads the [Founding] record. It returns the zero value if there is none.
func ReadFounding(db pebble.Reader) (f Founding, err error) {
	stored, ok, err := Get(db, FoundingKey())
	if ok && json.Unmarshal(stored, &f) != nil {
		err = errors.New("damaged store: can't decode the record of the cluster's creation")
	}
	return f, err
}
