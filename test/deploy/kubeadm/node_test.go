//go:build deploy && linux

package kubeadm

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// node is a machine of a cluster.
type node struct {
	*cluster
	name, address string
	pid           string // of its first process
}

// boot starts a node with containerd, the older Kubernetes and the images of etcd and muster.
func (c *cluster) boot(number int) *node {
	n := &node{cluster: c, name: fmt.Sprint("cp", number), address: fmt.Sprint(c.subnet, 10+number)}
	cmd := exec.Command(work+"/testdata/boot", n.name, n.address, c.gateway(), work)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
	}
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	proceed, err := cmd.StdinPipe()
	check(c.t, err)
	check(c.t, cmd.Start())
	c.t.Cleanup(func() {
		if c.t.Failed() {
			out, _ := n.try("tail -n 20 /var/log/kubelet.log /var/log/pods/*/{etcd,kube-apiserver}/*.log | cut -c-300")
			c.t.Logf("the logs of %s:\n%s", n.name, out)
		}
		_ = cmd.Process.Kill() // this ends all processes of the node
		_ = cmd.Wait()
	})
	n.pid = strconv.Itoa(cmd.Process.Pid)
	check(c.t, command("ip", "link", "add", c.bridge+n.name, "master", c.bridge, "up", "type", "veth", "peer", "eth0", "netns", n.pid))
	_, err = fmt.Fprintln(proceed)
	check(c.t, err)
	// Until the node has changed its root, a command would run on the machine's files.
	eventually.NoError(c.t, n.name+" has booted", func() error {
		_, err := os.Stat("/proc/" + n.pid + "/root/work/testdata/boot")
		return err
	})
	n.await("ctr version")
	n.install(oldKubernetes)
	n.run("ctr -n k8s.io images import /work/etcd.tar; ln -s /work/muster_*.tar .")
	n.follow("ctr -n k8s.io images import")
	return n
}

// install installs the programs and the images of a release of Kubernetes. It doesn't restart the kubelet.
func (n *node) install(version string) {
	n.run(`cd /work/` + version + `; ln -sf "$PWD"/kube{adm,let,ctl} /usr/local/bin
		for archive in *.tar; do ctr -n k8s.io images import $archive; done`)
}

// try runs a script on the node, after the manual's definitions, and returns its output.
func (n *node) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nsenter", "--all", "--target", n.pid, "bash", "-eo", "pipefail", "-c",
		"cd /tmp\n"+n.block("store()")+script)
	cmd.Env = append(os.Environ(), "HOME=/tmp")
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s", n.name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// run is like try, but fails the test if the script fails.
func (n *node) run(script string) string {
	n.t.Helper()
	began := time.Now()
	out, err := n.try(script)
	if err != nil && strings.Contains(out, "failed to back up etcd data") {
		// The member has deleted a file while kubeadm copied its directory. The manual says to repeat the command.
		n.t.Log(err)
		out, err = n.try(script)
	}
	check(n.t, err)
	n.t.Logf("%s, %.0fs: %.120s", n.name, time.Since(began).Seconds(), strings.Join(strings.Fields(script), " "))
	return out
}

// awaitTimeout is long, because a container that has lost its store may have to wait for the kubelet's back-off.
const awaitTimeout = 3 * eventually.Timeout

// poll calls try until it returns nil. It pauses for a second, because each call starts processes.
func (c *cluster) poll(try func() error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), awaitTimeout)
	defer cancel()
	check(c.t, eventually.Every(ctx, time.Second, try))
}

// await repeats a script until it succeeds with an output that contains all of wants.
func (n *node) await(script string, wants ...string) (out string) {
	n.t.Helper()
	n.poll(func() (err error) {
		if out, err = n.try(script); err != nil {
			return err
		}
		for _, want := range wants {
			if !strings.Contains(out, want) {
				return fmt.Errorf("%s: %s: %q is missing in:\n%s", n.name, script, want, out)
			}
		}
		return nil
	})
	return out
}

// follow runs the manual's commands that contain text, after the given assignments of variables.
func (n *node) follow(text string, variables ...string) string {
	n.t.Helper()
	return n.run(strings.Join(append(variables, n.block(text)), "\n"))
}

var codeBlock = regexp.MustCompile("(?s)( *)```[a-z]+(\n.*?)```")

// block returns the first code block of the manual that contains text, without its indentation.
func (c *cluster) block(text string) string {
	c.t.Helper()
	for _, match := range codeBlock.FindAllStringSubmatch(c.manual, -1) {
		if strings.Contains(match[2], text) {
			return strings.ReplaceAll(match[2], "\n"+match[1], "\n")[1:]
		}
	}
	c.t.Fatalf("docs/from-etcd/kubernetes.md has no code block with %q", text)
	return ""
}
