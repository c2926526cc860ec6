//go:build deploy && linux

// Package controlplane tests the real kube-apiserver, kube-controller-manager and kube-scheduler on muster.
// The programs must be on the PATH. The tests of two regions need root, ip, nsenter and /dev/net/tun.
package controlplane

import (
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// cluster is a control plane and its store.
type cluster struct {
	*testkube.ControlPlane
	t       *testing.T
	program string // the path of muster
	members []*testproc.Member
	store   []string // the client URLs of the members
}

// startCluster starts the members and the control plane. If the third member gets flags, the API server doesn't use it.
func startCluster(t *testing.T, third ...string) *cluster {
	c := &cluster{t: t, program: filepath.Join(t.TempDir(), "muster")}
	check(t, testproc.Build(t.Context(), "../../..", c.program, "./cmd/muster"))
	c.members = testproc.Founders(t, 3, testproc.Config{Program: c.program}).Members
	c.members[2].Flags = third
	for _, m := range c.members {
		if len(m.Flags) == 0 {
			c.store = append(c.store, m.ClientURL())
		}
		c.start(m)
	}
	_, port, _ := strings.Cut(loopback.Addrs(t, 1)[0], ":")
	c.startControlPlane(port, false)
	return c
}

// start starts a member, which must still run when the test ends.
func (c *cluster) start(m *testproc.Member, flags ...string) {
	check(c.t, m.Start(flags...))
	c.t.Cleanup(func() {
		defer m.Kill()
		check(c.t, m.Alive())
	})
}

// startControlPlane waits for the members in c.store, and starts a control plane that uses them.
func (c *cluster) startControlPlane(port string, onlyAPIServer bool) {
	for _, url := range c.store {
		eventually.NoError(c.t, url+" is healthy", func() error { return errorOf(c.get(url + "/health")) })
	}
	c.startAPIServer(port, onlyAPIServer)
}

// startAPIServer starts a control plane whose API server has further flags.
func (c *cluster) startAPIServer(port string, onlyAPIServer bool, flags ...string) {
	t, dir := c.t, c.t.TempDir()
	ctx, cancel := context.WithTimeout(t.Context(), eventually.Timeout)
	defer cancel()
	var err error
	c.ControlPlane, err = testkube.Start(ctx, testkube.Config{
		Dir:        dir,
		Kubeconfig: filepath.Join(dir, "kubeconfig"),
		Port:       port,
		Store:      c.store,
		Env:        []string{testkube.LessGC},
		// The reconciler refuses a loopback address. A reserved port can only be bound with SO_REUSEADDR.
		APIServer:         append(flags, "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--permit-address-sharing"),
		ControllerManager: []string{"--controllers=nodelifecycle,serviceaccount"},
		OnlyAPIServer:     onlyAPIServer,
	})
	check(t, err)
	t.Cleanup(func() { check(t, c.Stop()) })
}

// await calls f until it succeeds. It fails the test at once if a program of the control plane has ended.
func (c *cluster) await(what string, f func(ctx context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), eventually.Timeout)
	defer cancel()
	if err := c.Await(ctx, func() error { return f(ctx) }); err != nil {
		c.t.Fatalf("waiting until %s: %v", what, err)
	}
}

// muster runs a command of muster against the first member.
func (c *cluster) muster(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, c.program, append(args, "--endpoint="+c.store[0])...)
	cmd.Env, cmd.Stderr = testproc.CleanEnv(os.Environ()), c.t.Output()
	return cmd.Run()
}

// get returns the body of a member's successful response.
func (c *cluster) get(url string) (string, error) {
	body, err := testkube.Request(c.t.Context(), http.DefaultClient, "GET", url, "", http.Header{})
	if err != nil {
		return "", err
	}
	defer body.Close()
	b, err := io.ReadAll(body)
	return string(b), err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }
