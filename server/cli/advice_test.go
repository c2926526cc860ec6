package cli

import (
	"encoding/json"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/messages"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

var printedCommand = regexp.MustCompile("`([^`]+)`")

// TestMigrationAdvice follows the advice in each phase of a migration. A second muster takes
// the place of etcd. Migrations use the system's network, so the test runs in real time.
func TestMigrationAdvice(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	source, target, sourceDir := nobody(t), nobody(t), t.TempDir()
	servers := map[string]*server.Server{}
	restart := func(addr, dir string, snapshotRate int64) {
		if old := servers[addr]; old != nil {
			old.Close()
			// A child process of a parallel test has a copy of the listener between its fork and its exec.
			eventually.True(t, "the port is free", func() bool {
				conn, err := net.Dial("tcp", addr)
				if err == nil {
					conn.Close()
				}
				return err != nil
			})
		}
		s, err := server.Start(t.Context(), server.Config{Listen: addr, Node: muster.Config{
			Name: "a", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true, SnapshotSendBytesPerSecond: snapshotRate,
		}})
		if err == nil {
			t.Cleanup(func() { s.Close() })
			servers[addr], err = s, s.Ready(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	run := func(addr, args string) string {
		t.Helper()
		code, out, stderr := runMuster(nil, append(strings.Fields(args), "--endpoint", addr, "--timeout", "30s")...)
		if code != cmdline.ExitOK {
			t.Fatalf("muster %s: %s", args, stderr)
		}
		return out
	}
	// commands waits for a reason with the given words, and returns the commands in its advice.
	commands := func(words string) (all []string) {
		t.Helper()
		awaitOutput(t, words, "why", "--output", "json", "--endpoint", target)
		var answer admin.WhyAnswer
		if err := json.Unmarshal([]byte(run(target, "why --output json")), &answer); err != nil {
			t.Fatal(err)
		}
		for _, r := range answer.Reasons {
			for _, m := range printedCommand.FindAllStringSubmatch(r.WayOut, -1) {
				all = append(all, strings.TrimPrefix(m[1], "muster "))
			}
		}
		return all
	}
	follow := func(commands []string) {
		t.Helper()
		for _, args := range commands {
			run(target, args)
		}
	}

	restart(source, sourceDir, 1000)
	restart(target, t.TempDir(), 0)
	servers[source].Close()
	older := t.TempDir()
	if err := os.CopyFS(older, os.DirFS(sourceDir)); err != nil {
		t.Fatal(err)
	}
	restart(source, sourceDir, 1000)
	run(source, "put first value")
	run(source, "put large "+strings.Repeat("x", 1<<20))
	run(target, "migrate --no-wait --from "+source)
	follow(commands("is copying"))
	restart(source, sourceDir, 0) // shortens the wait
	commands("follows etcd")

	run(target, "migrate abort")
	follow(commands("was aborted"))
	commands("follows etcd")

	restart(source, older, 0)
	run(source, "put key value")
	again := commands("was given up")
	restart(target, t.TempDir(), 0)
	follow(again)

	follow(commands("follows etcd"))
	run(target, "put new value")
	awaitOutput(t, "value", "get", "key", "--endpoint", target)
	if why := run(target, "why --output json"); strings.Contains(why, "migrat") {
		t.Errorf("after the migration: %s", why)
	}
}

// TestAdvisedCommandsExist checks the commands and flags in all advice and in the runbooks of
// the alerts. A flag outside a command must be one of `muster serve` or `muster remove`.
func TestAdvisedCommandsExist(t *testing.T) {
	alerts, err := os.ReadFile("../../contrib/monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	texts := map[string]string{"alerts.yaml": string(alerts)}
	all, err := messages.Read("../..", wording.Serve)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range all {
		texts[m.Name] = m.WayOut
	}
	root, flag := rootCommand(new(cmdline.Process)), regexp.MustCompile(`\s--([a-z][a-z-]+)`)
	root.InitDefaultHelpCmd()
	hasFlag := func(name string, command ...string) bool {
		cmd, _, _ := root.Find(command)
		return name == "help" || cmd.Flags().Lookup(name) != nil
	}
	for key, text := range texts {
		for _, m := range printedCommand.FindAllStringSubmatch(text, -1) {
			args := strings.Fields(m[1])
			if args[0] != "muster" {
				continue
			}
			cmd, rest, err := root.Find(args[1:])
			if err != nil || cmd.HasSubCommands() && len(rest) > 0 && !strings.HasPrefix(rest[0], "--") {
				t.Errorf("%s: there is no command %s", key, m[0])
			}
			for _, f := range flag.FindAllStringSubmatch(m[1], -1) {
				if !hasFlag(f[1], args[1:]...) {
					t.Errorf("%s: %s has no flag --%s", key, cmd.CommandPath(), f[1])
				}
			}
		}
		for _, f := range flag.FindAllStringSubmatch(printedCommand.ReplaceAllString(text, ""), -1) {
			if !hasFlag(f[1], "serve") && !hasFlag(f[1], "remove") {
				t.Errorf("%s: there is no flag --%s", key, f[1])
			}
		}
	}
}
