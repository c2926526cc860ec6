package cli

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestDemoKeepsKeysWhenAMemberIsWiped(t *testing.T) {
	t.Parallel()
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	screen, out := io.Pipe()
	dir, code := t.TempDir(), make(chan cmdline.ExitCode, 1)
	// The members of an earlier demo keep this one away from the usual ports.
	var reserved loopback.Ports
	ports, err := reserved.ReserveAny(6)
	if err != nil {
		t.Fatal(err)
	}
	var members []string
	for i := range 3 {
		members = append(members, fmt.Sprintf(`{"name":"n%d","client":%q,"peer":%q}`, i+1, ports[2*i], ports[2*i+1]))
	}
	if err := os.WriteFile(filepath.Join(dir, "demo.json"), []byte("["+strings.Join(members, ",")+"]"), 0o600); err != nil {
		t.Fatal(err)
	}
	go func() {
		reserved.Release()
		defer out.Close()
		code <- run(&cmdline.Process{In: in, Out: out, Err: out}, []string{"demo", "--data-dir", dir})
	}()
	lines := bufio.NewScanner(screen)
	step := func(typed, want string) {
		t.Helper()
		go fmt.Fprintln(keyboard, typed)
		for lines.Scan() {
			if t.Log(lines.Text()); strings.Contains(lines.Text(), want) {
				return
			}
			if strings.HasPrefix(lines.Text(), "muster: ") { // a request has timed out on a busy machine
				go fmt.Fprintln(keyboard, typed)
			}
		}
		t.Fatalf("the demo has ended without %q", want)
	}
	step("", "every member was ready")
	step("put a two words", "written at revision")
	step("wipe n1", "n1 was wiped")
	if _, err := os.Stat(filepath.Join(dir, "n1")); !os.IsNotExist(err) {
		t.Errorf("the directory of n1 is still there: %v", err)
	}
	step("start n1", "n1 follower")
	step("get a", "two words")
	step("why n2", `is a member of "demo"`)
	go fmt.Fprintln(keyboard, "quit")
	io.Copy(io.Discard, screen)
	if got := <-code; got != cmdline.ExitOK {
		t.Errorf("exit %d", got)
	}
}
