//go:build deploy && linux

package controlplane

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testkube"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

// All three disks are lost, twice, and the members are started with the same flags. Each time the last writes are lost
// too, which a watcher has seen. The API server keeps running with its certificate, and nobody runs a command.
func TestAPIServerSurvivesTheLossOfAllDisks(t *testing.T) {
	dir := t.TempDir()
	c := &cluster{t: t, program: filepath.Join(dir, "muster")}
	check(t, testproc.Build(t.Context(), "../../..", c.program, "./cmd/muster"))
	check(t, os.WriteFile(filepath.Join(dir, "token"), []byte(muster.NewToken(0)), 0o600))
	run := func(ctx context.Context, args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, c.program, args...)
		cmd.Dir, cmd.Env = dir, append(testproc.CleanEnv(os.Environ()), "MUSTER_TOKEN_FILE=token")
		if len(c.store) > 0 {
			cmd.Args = append(cmd.Args, "--endpoint="+c.store[0])
		}
		out, err := cmd.Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s%s", err, out, exit.Stderr)
		}
		return strings.TrimSpace(string(out)), err
	}
	mustRun := func(args ...string) {
		t.Helper()
		eventually.NoError(t, strings.Join(args, " "), func() error { return errorOf(run(t.Context(), args...)) })
	}
	publicKey, err := run(t.Context(), "backup", "keygen", "backup.key")
	check(t, err)
	backups := filepath.Join(dir, "backups")
	c.members = testproc.Founders(t, 3, testproc.Config{Program: c.program, Flags: []string{
		"--cluster=prod", "--token-file=" + filepath.Join(dir, "token"), "--backup-to=" + backups, "--backup-max-loss=1s",
		"--backup-encrypt-to=" + publicKey, "--backup-auto-restore", "--backup-identity=" + filepath.Join(dir, "backup.key"),
	}}).Members
	for _, m := range c.members {
		c.store = append(c.store, "https://"+m.Client)
		c.start(m)
	}
	mustRun("backup", "start-empty")
	mustRun("cert", "client", "kube")
	_, port, _ := strings.Cut(loopback.Addrs(t, 1)[0], ":")
	c.startAPIServer(port, true, "--etcd-cafile="+filepath.Join(dir, "kube-ca.crt"),
		"--etcd-certfile="+filepath.Join(dir, "kube.crt"), "--etcd-keyfile="+filepath.Join(dir, "kube.key"))

	ctx, stop := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer stop()
	seen := &informer{plane: c.ControlPlane}
	watching.Go(func() { seen.run(ctx) })

	var kept []string
	for range 2 {
		kept = append(kept, c.create(configMaps, anyName))
		mustRun("backup", "now")
		mustRun("backup", "status")
		check(t, os.Rename(backups, backups+".away"))
		lost := c.create(configMaps, anyName)
		c.await("the watcher has seen "+lost, func(context.Context) error { return seen.has(append(slices.Clone(kept), lost)) })
		for _, m := range c.members {
			m.Kill()
			check(t, m.Wipe())
		}
		check(t, os.RemoveAll(backups))
		check(t, os.Rename(backups+".away", backups))

		began := time.Now()
		for _, m := range c.members {
			check(t, m.Start())
		}
		c.await("the watcher has dropped "+lost, func(context.Context) error { return seen.has(kept) })
		kept = append(kept, c.create(configMaps, anyName))
		c.await("the watcher has seen a new write", func(context.Context) error { return seen.has(kept) })
		t.Logf("the watcher is current %v after the members were started", rounded(time.Since(began)))
	}
}

// informer follows the config maps as Kubernetes' controllers do. It resumes its watch at the last resource version, and
// lists them again only if the API server demands that.
type informer struct {
	plane *testkube.ControlPlane

	mu    sync.Mutex
	names map[string]bool
}

type objectMeta struct {
	Metadata struct{ Name, ResourceVersion string }
}

func (f *informer) has(want []string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if got := slices.Sorted(maps.Keys(f.names)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		return fmt.Errorf("the watcher has %v, want %v", got, want)
	}
	return nil
}

func (f *informer) run(ctx context.Context) {
	for version := ""; wait.Sleep(ctx, 100*time.Millisecond) == nil; {
		if version == "" {
			version = f.list(ctx)
		} else {
			version = f.watch(ctx, version)
		}
	}
}

// list returns the resource version of the list, or "" after an error.
func (f *informer) list(ctx context.Context) string {
	var list struct {
		objectMeta
		Items []objectMeta
	}
	if f.plane.Call(ctx, "GET", configMaps, "", &list) != nil {
		return ""
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.names = map[string]bool{}
	for _, o := range list.Items {
		f.names[o.Metadata.Name] = true
	}
	return list.Metadata.ResourceVersion
}

// watch returns the version at which to resume, or "" if the API server has ended the watch with an error event.
func (f *informer) watch(ctx context.Context, version string) string {
	body, err := f.plane.Open(ctx, "GET", configMaps+"?watch=1&resourceVersion="+version, "")
	if err != nil {
		return version
	}
	defer body.Close()
	for events := json.NewDecoder(body); ; {
		var e struct {
			Type   string
			Object objectMeta
		}
		if events.Decode(&e) != nil {
			return version
		} else if e.Type == "ERROR" {
			return ""
		}
		f.mu.Lock()
		if version, f.names[e.Object.Metadata.Name] = e.Object.Metadata.ResourceVersion, true; e.Type == "DELETED" {
			delete(f.names, e.Object.Metadata.Name)
		}
		f.mu.Unlock()
	}
}
