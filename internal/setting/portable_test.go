package setting

import (
	"maps"
	"testing"
)

func TestOnlyNewFormsOfDurationsAreConverted(t *testing.T) {
	edits := map[string]string{
		"remove-after": "7d", "join-expiry": "0d", "dead-after": "90s", "stability": "-1d", "paused": "2 days", "leader-zones": "1d",
	}
	want := maps.Clone(edits)
	want["remove-after"], want["join-expiry"] = "168h", "0s"
	if got := Portable(edits); !maps.Equal(got, want) || edits["remove-after"] != "7d" {
		t.Errorf("got %v from %v, want %v", got, edits, want)
	}
}
