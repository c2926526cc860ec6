package release

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// matches returns the first group of each match of pattern in a file of the repository.
func matches(t *testing.T, file, pattern string) (groups []string) {
	t.Helper()
	text, err := os.ReadFile("../../../" + file)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
		groups = append(groups, m[1])
	}
	return groups
}

func TestSettingsAreThoseOfTheReleaseScript(t *testing.T) {
	got := matches(t, "tools/release/build", `(?m)^\s*export (.*)$`)
	want := []string{
		"VERSION DATE SOURCE_DATE_EPOCH SYFT_CHECK_FOR_APP_UPDATE=false",
		"MAINTAINER=${MAINTAINER:-unofficial build}",
		`LINKER_FLAGS="` + linkerFlags + ` -X $cli.buildCommit=$commit -X $cli.buildDate=$DATE"`,
		"CGO_ENABLED=" + cgoEnabled + ` GOFLAGS="` + goFlags + `"`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("the script exports\n%q\nbut Build assumes\n%q", got, want)
	}
}

// A new setting, such as flags, tags or env, must be added to Build too.
func TestGoReleaserAddsNoSettings(t *testing.T) {
	var got []string
	for _, section := range matches(t, ".goreleaser.yaml", `(?m)^((?:builds|env|gomod):.*\n(?:(?:[ #].*)?\n)*)`) {
		for line := range strings.Lines(section) {
			line = strings.TrimLeft(strings.TrimSpace(line), "- ")
			name, _, isSetting := strings.Cut(line, ":")
			if isSetting && line[0] != '#' && !slices.Contains([]string{"builds", "<<", "id", "targets", "skip", "mod_timestamp"}, name) {
				got = append(got, line)
			}
		}
	}
	want := []string{"main: " + mainPackage, `ldflags: ["{{ .Env.LINKER_FLAGS }}"]`}
	if !slices.Equal(got, want) {
		t.Errorf(".goreleaser.yaml builds with\n%q\nbut Build assumes\n%q", got, want)
	}
}
