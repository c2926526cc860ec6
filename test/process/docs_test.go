package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// TestDocumentedCommands runs the shell commands of the README and of the getting-started page in order, on
// free ports. Each command must succeed.
func TestDocumentedCommands(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"README.md", "docs/try/getting-started.md"} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile("../../" + page)
			if err != nil {
				t.Fatal(err)
			}
			script, endpoint := onFreePorts(t, shellCommands(string(text)))
			if !strings.Contains(script, "muster serve") || !clientCommand.MatchString(script) {
				t.Fatalf("%s doesn't start and use a member:\n%s", page, script)
			}
			script = clientCommand.ReplaceAllString(script, "$0 "+longTimeout)
			runScript(t, script, "MUSTER_ENDPOINT="+endpoint)
		})
	}
}

// clientCommand matches the start of the documented commands that connect to a member.
var clientCommand = regexp.MustCompile(`(?m)^muster (put|get|status|why|members|plan|leave|snapshot save|lease \w+|lock|compact|user [\w-]+|auth \w+|role [\w-]+)\b`)

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```(sh|console)\n(.*?)^ *```")
	// prompted matches a command of a transcript, with its continuation lines.
	prompted = regexp.MustCompile(`(?m)^ *\$ ((?:.*\\\n)*.*\n)`)
	// notRun matches the commands that build or test a clone, and the demo, which reads from the terminal.
	notRun = regexp.MustCompile(`(?m)^ *(go|make|muster demo)\b.*\n`)
)

// shellCommands returns the code blocks that are marked as sh, and the commands of those marked as console.
func shellCommands(page string) string {
	var script strings.Builder
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		if block[1] == "sh" {
			script.WriteString(block[2])
			continue
		}
		for _, command := range prompted.FindAllStringSubmatch(block[2], -1) {
			script.WriteString(command[1])
		}
	}
	return notRun.ReplaceAllString(script.String(), "")
}

func TestDocumentedCommandsIncludeTranscripts(t *testing.T) {
	const page = "```sh\ngo test ./...\nmuster status\n```\n" +
		"```go\nmuster.Start()\n```\n" +
		"  ```console\n  $ muster get \\\n    greeting\n  hello\n  ```\n"
	const want = "muster status\nmuster get \\\n    greeting\n"
	if got := shellCommands(page); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// onFreePorts replaces each loopback address in the script by a free one. It also
// returns the replacement of the commands' default endpoint.
func onFreePorts(t *testing.T, script string) (_, endpoint string) {
	t.Helper()
	free := map[string]string{"127.0.0.1:2379": loopback.Addrs(t, 1)[0]}
	script = regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllStringFunc(script, func(addr string) string {
		if free[addr] == "" {
			free[addr] = loopback.Addrs(t, 1)[0]
		}
		return free[addr]
	})
	return script, free["127.0.0.1:2379"]
}

// runScript runs the script in an empty directory. It fails the test at the first
// command that fails, and ends all processes that the script started.
func runScript(t *testing.T, script string, env ...string) {
	t.Helper()
	dir := t.TempDir()
	muster := testproc.Muster(t)
	env = append(env, "PATH="+filepath.Dir(muster)+string(os.PathListSeparator)+os.Getenv("PATH"))
	if _, err := exec.LookPath("curl"); err != nil {
		script = "curl() { :; }\n" + script
	} else {
		script = "curl() { command curl --fail \"$@\"; }\n" + script
	}
	shell := testproc.Process{Log: filepath.Join(t.TempDir(), "log"), Env: env}
	if err := shell.Start("bash", "-c", "set -eux -o pipefail; cd "+dir+"\n"+script); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-shell.PID(), syscall.SIGKILL) // fails if all have ended
	})
	select {
	case <-shell.Done():
	case <-time.After(3 * patience):
		t.Fatalf("the commands did not end within %v:\n%s", 3*patience, shell.Output())
	}
	if code := shell.ExitCode(); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, shell.Output())
	}
	// A get of a missing key succeeds, too.
	if strings.Contains(shell.Output(), "no such key") {
		t.Error("a key is missing")
	}
	t.Log(shell.Output())
}
