package cli

import (
	"runtime/debug"
	"testing"
)

func TestParseBuildInfo(t *testing.T) {
	const date, pseudo = "2026-01-02T03:04:05Z", "v0.2.1-0.20260102030405-0123456789ab"
	checkout := []debug.BuildSetting{{Key: "vcs.modified", Value: "true"}, {Key: "vcs.revision", Value: "abc"}, {Key: "vcs.time", Value: date}}
	for _, tt := range []struct {
		version  string
		settings []debug.BuildSetting
		want     build
	}{
		{"(devel)", nil, build{}},
		{"(devel)", checkout, build{Commit: "abc-dirty", Date: date}},
		{"v0.2.0", nil, build{Module: "v0.2.0"}},
		{pseudo, nil, build{Module: pseudo, Commit: "0123456789ab", Date: date}},
	} {
		if got := parseBuildInfo(&debug.BuildInfo{Main: debug.Module{Version: tt.version}, Settings: tt.settings}); got != tt.want {
			t.Errorf("%s: got %+v, want %+v", tt.version, got, tt.want)
		}
	}
}
