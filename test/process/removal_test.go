package process

import (
	"slices"
	"strings"
	"syscall"
	"testing"
)

// The leader must not count on a voter that has hung for less than an election timeout.
func TestRemovalIsRefusedJustAfterAnotherVoterHangs(t *testing.T) {
	t.Parallel()
	ms := founders(t, 3)
	for _, m := range ms {
		m.start("--election-timeout", "3s")
	}
	ready(t, ms...)
	lead := leader(t, ms)
	others := slices.DeleteFunc(slices.Clone(ms), func(m *member) bool { return m == lead })
	put(t, dial(t, others[0]), "k", "before")
	others[0].Signal(syscall.SIGSTOP)
	out, code := muster(t, "remove", others[1].Name, "--below-floor", "--endpoint", lead.Client)
	if code == 0 || !strings.Contains(out, "would respond") {
		t.Fatalf("exit code %d: %s", code, out)
	}
	put(t, dial(t, lead), "k", "after")
}
