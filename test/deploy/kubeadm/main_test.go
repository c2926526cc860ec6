//go:build deploy && linux

// Package kubeadm follows docs/from-etcd/kubernetes.md, and runs the commands of that page.
//
// kubeadm, the kubelet, containerd, runc, the control plane and etcd are the real programs. Only systemd and the load
// balancer are simulated. The tests need root. Each node has namespaces and a root directory of its own, and no route
// leads out of the tests' network, so they build all images themselves.
package kubeadm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testkube"
)

const root = "../../.."

// work holds the programs and images. It is set only in the process that runs in the namespaces.
var work = os.Getenv("KUBEADM_TEST_DIR")

func TestMain(m *testing.M) {
	if work != "" {
		os.Exit(m.Run())
	}
	if err := runIsolated(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runIsolated builds the images, and runs this program again in new namespaces.
func runIsolated() (err error) {
	if os.Geteuid() != 0 {
		return errors.New("these tests need root")
	}
	for _, program := range strings.Fields("containerd ctr runc catatonit ip nsenter unshare pgrep") {
		if _, err := exec.LookPath(program); err != nil {
			return fmt.Errorf("%w; .ci/install installs it", err)
		}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "muster-kubeadm-")
	if err != nil {
		return err
	}
	defer func() {
		// A control group can be deleted only when its last process has ended.
		err = errors.Join(err, os.RemoveAll(dir), eventually.Within(eventually.Timeout, func() error {
			return command("find", "/sys/fs/cgroup", "-depth", "-type", "d", "-path", "*/"+filepath.Base(dir)+"-*", "-delete")
		}))
	}()
	if err := build(ctx, dir); err != nil {
		return err
	}
	args := append([]string{"--net", "--pid", "--mount-proc", "--kill-child"}, os.Args...)
	cmd := exec.CommandContext(ctx, "unshare", args...)
	cmd.Env = []string{
		"KUBEADM_TEST_DIR=" + dir, "TEST_DEEP=" + os.Getenv("TEST_DEEP"),
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", testkube.LessGC,
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// command runs a program. Its output is a part of the error.
func command(line ...string) error {
	if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%q: %w\n%s", line, err, out)
	}
	return nil
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
