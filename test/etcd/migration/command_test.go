package migration

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// command is a running `muster migrate`.
type command struct {
	testproc.Process
	c cluster
}

// migrate starts `muster migrate` against the cluster.
func (c cluster) migrate(args ...string) *command {
	dir := c.t.TempDir()
	cmd := &command{testproc.Process{Log: filepath.Join(dir, "log"), Env: []string{"TMPDIR=" + dir}}, c}
	args = append(append([]string{"migrate"}, args...), "--endpoint="+c.list(), "--timeout=30s", login)
	must(c.t, cmd.Start(c.Members[0].Program, args...))
	c.t.Cleanup(cmd.Kill)
	return cmd
}

// await waits until the command has printed text.
func (cmd *command) await(text string) {
	cmd.c.t.Helper()
	await(cmd.c.t, func(context.Context) error {
		if out := cmd.Output(); !strings.Contains(out, text) {
			return errors.New(out)
		}
		return nil
	})
}

// expect waits for the command to exit, and checks its exit code and output. A text that
// begins with "!" must be absent.
func (cmd *command) expect(code int, texts ...string) {
	cmd.c.t.Helper()
	<-cmd.Done()
	ok := cmd.ExitCode() == code
	for _, text := range texts {
		text, absent := strings.CutPrefix(text, "!")
		ok = ok && strings.Contains(cmd.Output(), text) != absent
	}
	if !ok {
		cmd.c.t.Fatalf("exit code %d, want %d and %q:\n%s", cmd.ExitCode(), code, texts, cmd.Output())
	}
}

// status is a part of the output of `muster migrate status -o json`.
type status struct {
	Phase      string
	Agrees     bool
	Difference string
	Stopped    bool  `json:"source_writes_stopped"`
	Compared   int64 `json:"compared_revision"`
}

func agrees(st status) bool  { return st.Agrees }
func differs(st status) bool { return st.Difference != "" && !st.Agrees }

func (c cluster) awaitStatus(ok func(status) bool) {
	c.t.Helper()
	await(c.t, func(context.Context) error {
		cmd := c.migrate("status", "-o", "json")
		<-cmd.Done()
		var st status
		if json.Unmarshal([]byte(cmd.Output()), &st) != nil || !ok(st) {
			return errors.New(cmd.Output())
		}
		return nil
	})
}

// follow starts a migration from etcd, and waits until both agree.
func (c cluster) follow(etcd cluster) {
	c.t.Helper()
	c.retry("migrate", "--from="+etcd.list(), login)
	c.awaitStatus(agrees)
}

func (c cluster) kill() {
	for _, m := range c.Members {
		m.Kill()
	}
}

// restart kills the members that run, and starts all members.
func (c cluster) restart() {
	c.kill()
	for _, m := range c.Members {
		must(c.t, m.Start())
	}
	for _, m := range c.Members {
		must(c.t, m.WaitReady())
	}
}

// put writes pairs such as "key=value", one in each revision, and returns the last revision.
func (c cluster) put(pairs ...string) (revision int64) {
	c.t.Helper()
	client := c.client("root")
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		revision = get(client.Put(c.t.Context(), key, value))(c.t).Header.Revision
	}
	return revision
}

func (c cluster) disarm() {
	get(c.client("root").AlarmDisarm(c.t.Context(), &clientv3.AlarmMember{}))(c.t)
}
