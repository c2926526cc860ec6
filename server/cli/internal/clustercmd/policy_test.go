package clustercmd

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/generated"
)

// TestSettingsAreExplained: each setting has a line in the help.
func TestSettingsAreExplained(t *testing.T) {
	for _, key := range cluster.PolicyKeys() {
		if settings[key].meaning == "" || settings[key].def == "" {
			t.Errorf("nothing is said of %s", key)
		}
	}
	if len(settings) != len(cluster.PolicyKeys()) {
		t.Errorf("%d settings are explained, there are %d", len(settings), len(cluster.PolicyKeys()))
	}
}

func TestListOfSettingsIsGenerated(t *testing.T) {
	table := generated.Header("setting", "meaning", "default")
	for _, key := range cluster.PolicyKeys() {
		table += generated.Row(generated.Code(key), settings[key].meaning, settings[key].def)
	}
	generated.Block(t, "docs/reference/settings.md", "policy", table)
}
