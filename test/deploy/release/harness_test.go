//go:build deploy && linux

// Package release_test installs and runs the files that `make release` has put in dist/.
// The tests need root. They run in namespaces of their own, and install nothing on the
// machine.
package release_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

const version = muster.Version

// repository is the root of the checkout.
var repository, _ = filepath.Abs("../../..")

// dist returns the path of a released file.
func dist(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(repository, "dist", name)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v; run `make release` first", err)
	}
	return path
}

// try runs a program, and returns its standard output and standard error.
func try(line ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, line[0], line[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%q: %w", line, err)
	}
	return strings.TrimSpace(string(out)), err
}

// run is like try, but fails the test if the program fails.
func run(t *testing.T, line ...string) string {
	t.Helper()
	out, err := try(line...)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return out
}

func contains(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Fatalf("%q is missing in:\n%s", want, text)
		}
	}
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// await calls probe until it succeeds with a result that contains want, and returns that result.
func await(t *testing.T, want string, probe func() (string, error)) (out string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), eventually.Timeout)
	defer cancel()
	err := eventually.Every(ctx, 250*time.Millisecond, func() (err error) { // most probes start processes
		if out, err = probe(); err != nil || !strings.Contains(out, want) {
			return errors.Join(err, fmt.Errorf("the output is:\n%s", out))
		}
		return nil
	})
	if err != nil {
		t.Fatalf("waiting until the output contains %q: %v", want, err)
	}
	return out
}

// command returns a probe that runs a program.
func command(line ...string) func() (string, error) {
	return func() (string, error) { return try(line...) }
}

// get returns a probe that reads a URL.
func get(url string) func() (string, error) {
	return func() (string, error) {
		resp, err := (&http.Client{Timeout: 10 * time.Second}).Get(url)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		return string(body), err
	}
}

// awaitMonitored waits until Prometheus has muster's alerts and sees n members with a leader.
func awaitMonitored(t *testing.T, n int) {
	t.Helper()
	const api = "http://127.0.0.1:9090/api/v1/"
	await(t, `"type":"alerting"`, get(api+"rules"))
	await(t, fmt.Sprintf(`,"%d"]`, n), get(api+"query?query=sum(etcd_server_has_leader)"))
}

// isolated runs the test again in new namespaces, with only a loopback network and with an
// empty /run for its files. It returns true in the new process, where the test must continue.
// All processes and mounts of the test end with that process. The test fails if one of
// the named programs is missing.
func isolated(t *testing.T, programs ...string) bool {
	t.Helper()
	const variable = "RELEASE_TEST_ISOLATED"
	if os.Getenv(variable) != "" {
		syscall.Umask(0o022)
		run(t, "sh", "-ec", `ip link set lo up
			mount -t sysfs none /sys
			mount -t cgroup2 none /sys/fs/cgroup
			mount -t tmpfs none /dev/shm
			mount -t tmpfs -o mode=755 none /run`)
		return true
	}
	for _, program := range append(programs, "catatonit", "ip", "unshare") {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("this test needs a program: %v", err)
		}
	}
	if os.Getuid() != 0 {
		t.Fatal("this test needs root")
	}
	t.Parallel()
	cgroup, err := os.MkdirTemp(run(t, "findmnt", "--first-only", "-n", "-t", "cgroup2", "-o", "TARGET"), "muster-test-")
	if err != nil {
		t.Fatal(err)
	}
	defer await(t, "", command("find", cgroup, "-depth", "-type", "d", "-delete"))
	out, err := try(inCgroup(cgroup, "unshare", "--cgroup", "--net", "--mount", "--ipc", "--pid", "--mount-proc", "--kill-child",
		"catatonit", "--", "env", variable+"=1", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")...)
	t.Log(out)
	if err != nil {
		t.Error(err)
	}
	return false
}

// inCgroup returns a command line that runs a program in a control group.
func inCgroup(dir string, line ...string) []string {
	return append([]string{"sh", "-ec", `mkdir -p "$0"; echo $$ >"$0/cgroup.procs"; exec "$@"`, dir}, line...)
}

// background starts a program in an isolated test. Its output is logged if the test fails.
func background(t *testing.T, line ...string) *os.Process {
	t.Helper()
	log, err := os.CreateTemp("/run", "log")
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	logOnFailure(t, "tail", "-n", "15", log.Name())
	return cmd.Process
}

// logOnFailure logs the output of a program at the end of a failed test.
func logOnFailure(t *testing.T, line ...string) {
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(try(line...))
		}
	})
}
