package startup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/reasoncode"
)

// TestAdviceOfAStoppedNode: the error names a field of Config, and the reason gives the same
// advice only once.
func TestAdviceOfAStoppedNode(t *testing.T) {
	stored := "a copy is running; " + string(diagnose.Fix(wire.RefusedRolledBack, "n1"))
	err := fmt.Errorf("%w: %s", member.ErrRolledBack, stored)
	if text := err.Error(); strings.Contains(text, "--") || !strings.Contains(text, "Config.JoinOnly") {
		t.Errorf("the error is: %s", text)
	}
	r := whyStopped(err, "n1")
	if r.Code != reasoncode.RolledBack || !strings.HasSuffix(r.Text, "a copy is running") || !strings.Contains(r.WayOut, "Config.JoinOnly") {
		t.Errorf("the reason is: %+v", r)
	}
}

func TestStoppedWitnessIsToldToGetANewToken(t *testing.T) {
	fix := string(diagnose.Fix(wire.RefusedWitness, "w"))
	for _, cause := range []error{member.ErrRemoved, member.ErrRolledBack, member.ErrOldGeneration} {
		r := whyMemberStopped(fmt.Errorf("%w: refused; %s", cause, fix), cluster.Member{Name: "w", WitnessToken: "id"})
		if r.WayOut != fix || !strings.HasSuffix(r.Text, "refused") {
			t.Errorf("the reason is: %+v", r)
		}
	}
}
