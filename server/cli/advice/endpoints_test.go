package advice

import (
	"testing"
	"time"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// An operator may list the witness first in --endpoint. Commands that need data must then use a later endpoint.
func TestCommandsPreferAMemberWithDataToAWitness(t *testing.T) {
	inWorld(t, func(w *world) {
		withWitness(w)
		const witnessFirst = "n3:2379,n1"
		w.run(witnessFirst, "put key value")
		w.run(witnessFirst, "snapshot save "+w.path("first.db"))

		w.stop("n2")
		w.cut("n1", "n3")
		time.Sleep(5 * time.Second) // until no member has a leader
		_, err := w.try(witnessFirst, "snapshot save --allow-doubtful "+w.path("second.db"))
		if cmdline.ExitCodeOf(err) != cmdline.ExitIncomplete {
			w.t.Fatalf("snapshot save: %v, want a doubtful snapshot", err)
		}

		w.stop("n1")
		w.run(witnessFirst, "why")
	})
}
