package repo_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A patch of an older release must not downgrade the users of the image's tag "latest".
func TestOnlyTheHighestReleaseBecomesLatest(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip(err)
	}
	script, err := filepath.Abs(root + "/tools/release/publish")
	if err != nil {
		t.Fatal(err)
	}
	const check = `
		mkdir -p tools/release && cp "$1" tools/release && echo "const Version = \"$2\"" >start.go
		git init -q && git remote add origin . && git -c user.name=test -c user.email= commit -q --allow-empty -m test
		for tag in v0.7.0 v0.9.0 v0.11.0-rc.1 hashicorp/v1.0.0 "v$2"; do git tag "$tag"; done
		tools/release/publish -check`
	for version, latest := range map[string]string{"0.7.1": "false", "0.9.1": "true", "0.10.0": "true", "0.12.0-rc.1": "false"} {
		cmd := exec.CommandContext(t.Context(), "bash", "-ec", check, "bash", script, version)
		cmd.Dir = t.TempDir()
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "MAINTAINER=test <test@example.com>"}
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "latest: "+latest) {
			t.Errorf("%s: got %q, %v; want latest: %s", version, out, err, latest)
		}
	}
}
