package cli

import (
	"bytes"
	"io/fs"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// allCommands returns every command, with those that package cobra adds, by its arguments.
func allCommands(t testing.TB) map[string]*cobra.Command {
	root := rootCommand(&cmdline.Process{})
	if _, err := checkCommand(root, nil); err != nil {
		t.Fatal(err)
	}
	all := map[string]*cobra.Command{}
	eachCommand(root, func(c *cobra.Command) { all[strings.TrimPrefix(c.CommandPath(), "muster")] = c })
	return all
}

func TestMistypedCommandsFail(t *testing.T) {
	depth.Slow(t)
	for path, cmd := range allCommands(t) {
		lines := []string{"help" + path + " backup.db"}
		if cmd.HasSubCommands() || !cmd.Runnable() {
			for _, rest := range []string{"backup.db", "backup.db --help", "-h backup.db", "backup.db --version",
				"backup.db --endpoint a:1", "--endpoint a:1 backup.db", "-- backup.db", "-"} {
				lines = append(lines, path+" "+rest)
			}
		}
		if isGroup(cmd) && cmd.HasParent() {
			lines = append(lines, path)
		}
		for _, line := range lines {
			if code, out, stderr := runMuster(nil, strings.Fields(line)...); code != cmdline.ExitUsage || out != "" {
				t.Errorf("muster %s: exit %d, want %d\n%s%s", line, code, cmdline.ExitUsage, out, stderr)
			}
		}
		if cmd.HasSubCommands() {
			if code, _, _ := runMuster(nil, append(strings.Fields(path), "")...); code != cmdline.ExitUsage {
				t.Errorf("muster%s with an empty argument: exit %d", path, code)
			}
		}
		for _, line := range []string{"help" + path, path + " --help"} {
			if code, out, stderr := runMuster(nil, strings.Fields(line)...); code != cmdline.ExitOK || out == "" {
				t.Errorf("muster %s: exit %d\n%s%s", line, code, out, stderr)
			}
		}
	}
	if code, out, stderr := runMuster(nil, cobra.ShellCompRequestCmd, "snapshot", "sa"); code != cmdline.ExitOK || !strings.HasPrefix(out, "save") {
		t.Errorf("completion: exit %d\n%s%s", code, out, stderr)
	}
}

func TestOnlyHarmlessCommandsAreSuggested(t *testing.T) {
	depth.NoRace(t)
	for path, cmd := range allCommands(t) {
		if !cmd.HasParent() {
			continue
		}
		_, _, stderr := runMuster(nil, strings.Fields(path+"x")...)
		safe := !cmd.Hidden && (isGroup(cmd) || slices.Contains(harmless, cmd.Name()))
		if strings.Contains(stderr, "`"+cmd.CommandPath()+"`") != safe {
			t.Errorf("muster%sx: %swant a suggestion: %t", path, stderr, safe)
		}
	}
	for typed, destructive := range map[string]string{"leav": "leave", "remov": "remove", "recover force": "force-new"} {
		if _, _, stderr := runMuster(nil, strings.Fields(typed)...); strings.Contains(stderr, destructive) {
			t.Errorf("muster %s: %s", typed, stderr)
		}
	}
}

func TestCommandsOfEtcdctlNameTheirReplacement(t *testing.T) {
	for line, want := range map[string]string{
		"endpoint health --endpoints a:1": "`muster status`",
		"--endpoints a:1 member list":     "`muster members`",
		"move-leader 1f":                  "`muster help transfer`",
		"defrag --cluster":                "by itself",
	} {
		if code, _, stderr := runMuster(nil, strings.Fields(line)...); code != cmdline.ExitUsage || !strings.Contains(stderr, want) {
			t.Errorf("muster %s: exit %d, want %q\n%s", line, code, want, stderr)
		}
	}
	for _, line := range []string{"lease defrag", "remov"} {
		if _, _, stderr := runMuster(nil, strings.Fields(line)...); strings.Contains(stderr, ";") {
			t.Errorf("muster %s has unrelated advice: %s", line, stderr)
		}
	}
}

// fullDisk is a file that can't be written.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) {
	return 0, &fs.PathError{Op: "write", Path: "/dev/stdout", Err: syscall.ENOSPC} // a new error each time, as from a file
}

func TestFailedOutputFailsTheCommand(t *testing.T) {
	depth.Slow(t)
	member := answering(t, map[string]string{"GET /v1/status?cluster=1": statusJSON, "POST /v1/leave": `{"done":"left"}`})
	lines := []string{
		"", "--version", "version", "version -o json", "completion bash", "serve --help-all", "serve --etcd-flags --version",
		"status --endpoint " + member, "leave --endpoint " + member,
	}
	for path := range allCommands(t) {
		lines = append(lines, "help"+path, path+" --help")
	}
	for _, line := range lines {
		var stderr bytes.Buffer
		code := run(&cmdline.Process{Out: fullDisk{}, Err: &stderr}, append([]string{}, strings.Fields(line)...))
		if code != cmdline.ExitOutput || strings.Count(stderr.String(), syscall.ENOSPC.Error()) != 1 {
			t.Errorf("muster %s: exit %d, %q", line, code, &stderr)
		}
	}
}
