package engine

import (
	"bytes"
	"log/slog"
	"os/exec"
	"runtime/debug"
	"strings"
	"testing"
)

func TestPebbleHasTheTestedVersion(t *testing.T) {
	out, err := exec.Command("go", "list", "-m", pebbleModule).Output()
	must(t, err)
	if got := strings.TrimSpace(string(out)); got != pebbleModule+" "+testedPebble {
		t.Errorf("go.mod selects %s, but the store was tested with %s. "+
			"Go through the list in docs/internals/pebble.md, and then change testedPebble.", got, testedPebble)
	}
}

func TestOtherVersionsOfPebbleAreReported(t *testing.T) {
	const accepted, warned, refused = "accepted", "warned", "refused"
	tests := []struct {
		version string
		replace *debug.Module
		want    string
	}{
		{testedPebble, nil, accepted},
		{"v2.9.0", &debug.Module{Path: pebbleModule, Version: testedPebble}, accepted},
		{testedPebble + "0", nil, warned},
		{testedPebble, &debug.Module{Path: pebbleModule, Version: "v2.1.4"}, warned},
		{testedPebble, &debug.Module{Path: "example.com/fork/v2", Version: testedPebble}, warned},
		{"v2.9.0", &debug.Module{Path: "../pebble", Version: "(devel)"}, warned},
		{"v2.9.0", nil, refused},
		{"v2.10.0", nil, refused},
	}
	for _, tt := range tests {
		var log bytes.Buffer
		m := debug.Module{Path: pebbleModule, Version: tt.version, Replace: tt.replace}
		err := checkPebble(m, slog.New(slog.NewTextHandler(&log, nil)))
		got, text := accepted, log.String()
		if err != nil {
			got, text = refused, err.Error()
		} else if text != "" {
			got = warned
		}
		if tt.replace != nil {
			m = *tt.replace
		}
		if got != tt.want || got != accepted && !(strings.Contains(text, m.Version) && strings.Contains(text, pinPebble)) {
			t.Errorf("%s replaced by %v is %s, want %s: %s", tt.version, tt.replace, got, tt.want, text)
		}
	}
}
