package member

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

// Another program may have written the data directory. The node's name is the user's text, and must not change.
func TestStoredAdviceIsShownInTheWordsOfThisProgram(t *testing.T) {
	const name, cause = "{--seeds}", "--join-only says: a; b; "
	for code, s := range map[wire.RefusalCode]State{
		wire.RefusedRolledBack:    {RolledBack: cause + "if all members were put back from copies, use --join-only"},
		wire.RefusedOldGeneration: {Outdated: cause + "the cluster was re-formed without the writes: use --join-only"},
	} {
		got := s.ended(name).Error()
		if !strings.Contains(got, cause) || !strings.Contains(got, name+" with an empty data directory and Config.JoinOnly") {
			t.Errorf("%s: %s", code, got)
		}
	}
}
