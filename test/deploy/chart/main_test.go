//go:build deploy && linux

// Package chart tests the Helm chart and the plain manifests.
//
// helm, kubectl, kube-apiserver, kube-controller-manager and kube-scheduler are the real
// programs, and the API server stores its data in muster. The tests simulate the kubelet and the
// cluster's DNS. They need root, and run in network, mount and PID namespaces of their own,
// so that they reach no other host and leave nothing behind.
package chart

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const (
	root      = "../../.."
	chartDir  = root + "/contrib/helm/muster"
	manifests = root + "/contrib/kubernetes/muster.yaml"
)

// workDir holds the muster program and all temporary files. It is set only in the process
// that runs in the namespaces.
var workDir = os.Getenv("CHART_TEST_DIR")

var etcdDir = flag.String("etcd", "", "directory with the programs etcd and etcdutl, for the moves from etcd")

func TestMain(m *testing.M) {
	if flag.Parse(); workDir != "" || *update {
		os.Exit(m.Run())
	}
	if err := runInNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runInNamespaces builds muster and runs this program again in new namespaces.
func runInNamespaces() error {
	for _, tool := range strings.Fields("helm kubectl kube-apiserver kube-controller-manager kube-scheduler ip unshare nsenter chroot") {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Errorf("these tests need %s: %w", tool, err)
		}
	}
	if uid := os.Geteuid(); uid != 0 {
		return fmt.Errorf("these tests create namespaces, so they must run as root, not as user %d", uid)
	}
	ramdisk.Use()
	dir, err := os.MkdirTemp("", "chart")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := testproc.Build(context.Background(), root, filepath.Join(dir, "bin", "muster"), "./cmd/muster"); err != nil {
		return err
	}
	if *etcdDir != "" {
		if err := os.CopyFS(filepath.Join(dir, "bin"), os.DirFS(*etcdDir)); err != nil {
			return err
		}
	}
	// The scenarios mostly wait, so they all run at once.
	args := []string{"--net", "--pid", "--mount-proc", "--kill-child", os.Args[0], "-test.parallel=12"}
	cmd := exec.Command("unshare", append(args, os.Args[1:]...)...)
	cmd.Env = []string{
		"CHART_TEST_DIR=" + dir, "TMPDIR=" + dir, "HOME=" + dir, "KUBECONFIG=" + dir + "/kubeconfig",
		"PATH=" + os.Getenv("PATH"), testkube.LessGC,
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// try runs a program with the given standard input, and returns its output.
func try(input, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// run is like try, but ends the test if the program fails.
func run(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	out, err := try(input, program, args...)
	check(t, err)
	return out
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	b, err := os.ReadFile(file)
	check(t, err)
	return string(b)
}

// await waits until f returns nil. A rollout can take longer than [eventually.Timeout].
func await(t *testing.T, f func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	check(t, eventually.Every(ctx, 300*time.Millisecond, f))
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
