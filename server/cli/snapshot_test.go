package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// alone is a cluster of one on a directory, and where it serves.
func alone(t testing.TB, name, dir string, changes ...func(*server.Config)) (addr string, stop func()) {
	t.Helper()
	cfg := server.Config{
		Listen: "127.0.0.1:0",
		Node:   muster.Config{Name: name, DataDir: dir, PeerListen: "127.0.0.1:0", Single: true, Network: bubble.Network(t)},
		Auth:   server.Auth{BcryptCost: 4}, // under the race detector, the default takes seconds for each password
	}
	private.Options(&cfg.Node).ClientNetwork = bubble.Network(t)
	for _, change := range changes {
		change(&cfg)
	}
	s, err := server.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), eventually.Timeout)
	defer cancel()
	if err := s.Ready(ctx); err != nil {
		t.Fatal(err)
	}
	stopped := false
	stop = func() {
		if !stopped {
			stopped = true
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(stop)
	return s.ClientAddr(), stop
}

// TestSnapshotAndRestore: a new cluster starts with the contents of a snapshot. Commands
// that fail leave no files behind.
func TestSnapshotAndRestore(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		tmp := t.TempDir()
		file := filepath.Join(tmp, "backup")
		try := func(want cmdline.ExitCode, says, line string) string {
			t.Helper()
			code, out, errs := runCommand(t, nil, strings.Fields(line)...)
			if code != want || !strings.Contains(out+errs, says) {
				t.Errorf("muster %s: code %d, want %d and %q\n%s%s", line, code, want, says, out, errs)
			}
			return out
		}
		addr, stop := alone(t, "n1", filepath.Join(tmp, "n1"))
		try(cmdline.ExitOK, "", "put a 1 --endpoint "+addr)
		try(cmdline.ExitOK, "", "put a 2 --endpoint "+addr)
		try(cmdline.ExitOK, "checksum verified", "snapshot save "+file+" --endpoint "+addr)
		try(cmdline.ExitUsage, "exists already", "snapshot save "+file+" --endpoint "+addr)
		try(cmdline.ExitFailed, "can't connect to a member", "snapshot save "+file+"2 --endpoint "+nobody(t))
		if left, err := filepath.Glob(file + "2*"); err != nil || len(left) != 0 {
			t.Errorf("a snapshot that could not be saved left %v, %v", left, err)
		}
		try(cmdline.ExitOK, "", "put b 3 --endpoint "+addr) // is not in it
		stop()

		try(cmdline.ExitOK, "REVISION", "snapshot status "+file)
		var st struct{ Revision, Keys, Versions int64 }
		if err := json.Unmarshal([]byte(try(cmdline.ExitOK, "", "snapshot status -o json "+file)), &st); err != nil || st.Revision != 3 || st.Keys != 1 || st.Versions != 2 {
			t.Errorf("%+v, %v", st, err)
		}
		r1 := filepath.Join(tmp, "r1")
		try(cmdline.ExitUsage, `no member named "c"`, "restore "+file+" --data-dir "+r1+" --name c --initial-cluster a=http://a:1,b=http://b:1")
		try(cmdline.ExitUsage, "can't decrease", "restore "+file+" --data-dir "+r1+" --bump-revision -1")
		try(cmdline.ExitFailed, "no such file", "restore "+file+"9 --data-dir "+r1)
		damagedFile(t, file, file+"3")
		try(cmdline.ExitFailed, "damaged snapshot", "snapshot status "+file+"3")
		try(cmdline.ExitFailed, "damaged snapshot", "restore "+file+"3 --data-dir "+r1)
		try(cmdline.ExitOK, "add --token-file FILE", "restore "+file+" --data-dir "+r1+" --name r1")
		try(cmdline.ExitData, "not empty", "restore "+file+" --data-dir "+r1+" --name r1")

		addr, _ = alone(t, "r1", r1)
		try(cmdline.ExitOK, `"value": "2"`, "get a --output json --endpoint "+addr)
		try(cmdline.ExitFailed, "compacted", "get a --rev 4 --endpoint "+addr)
	})
}

func TestSnapshotOfAStoppedMember(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		tmp := t.TempDir()
		dir, file := filepath.Join(tmp, "n1"), filepath.Join(tmp, "saved.db")
		try := func(want cmdline.ExitCode, says, line string) {
			t.Helper()
			if code, out, errs := runCommand(t, nil, strings.Fields(line)...); code != want || !strings.Contains(out+errs, says) {
				t.Errorf("muster %s: code %d, want %d and %q\n%s%s", line, code, want, says, out, errs)
			}
		}
		save := "snapshot save " + file + " --data-dir " + dir
		addr, stop := alone(t, "n1", dir)
		try(cmdline.ExitOK, "", "put a 1 --endpoint "+addr)
		try(cmdline.ExitUsage, "can't be used together", save+" --endpoint "+addr)
		try(cmdline.ExitUsage, "needs --data-dir", "snapshot save "+file+" --skip-lost-entries")
		try(cmdline.ExitUsage, "--data-dir is empty", "snapshot save "+file+" --data-dir=")
		try(cmdline.ExitData, "in use", save)
		stop()
		try(cmdline.ExitOK, "Nothing is missing", save)
		try(cmdline.ExitUsage, "exists already", save)
		try(cmdline.ExitOK, `"complete": true`, save+" --overwrite --skip-lost-entries -o json")
		try(cmdline.ExitOK, `"keys": 1`, "snapshot status -o json "+file)
		try(cmdline.ExitOK, `"missing": []`, "restore -o json "+dir+" --data-dir "+t.TempDir())

		// Lose a write: keep the store from before it, and no log.
		os.CopyFS(tmp+"/old", os.DirFS(dir+"/machine"))
		addr, stop = alone(t, "n1", dir)
		try(cmdline.ExitOK, "", "put b 2 --endpoint "+addr)
		stop()
		for _, name := range []string{"/machine", "/snapshot", "/log"} {
			os.RemoveAll(dir + name)
		}
		os.Rename(tmp+"/old", dir+"/machine")
		try(cmdline.ExitIncomplete, "writes after revision 2", save+" --overwrite")
		try(cmdline.ExitIncomplete, `"all writes after`, "restore -o json "+dir+" --data-dir "+t.TempDir())
		if left, err := filepath.Glob(file + "?*"); err != nil || len(left) != 0 {
			t.Errorf("the commands have left %v, %v", left, err)
		}
	})
}

func damagedFile(t testing.TB, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(to, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestSnapshotFormatsAndPipes(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		tmp := t.TempDir()
		addr, _ := alone(t, "n1", filepath.Join(tmp, "n1"))
		env := map[string]string{"ETCDCTL_COMMAND_TIMEOUT": "1m"}
		output := func(stdin string, args ...string) string {
			t.Helper()
			var out, stderr strings.Builder
			p := &cmdline.Process{In: strings.NewReader(stdin), Out: &out, Err: &stderr, Env: env, Network: bubble.Network(t)}
			if code := run(p, args); code != cmdline.ExitOK {
				t.Fatalf("muster %s: exit %d, %s", args, code, &stderr)
			}
			return out.String()
		}
		output("", "put", "a", "1", "--endpoint", addr)
		plain := output("", "snapshot", "save", "-", "--endpoint", addr)
		want := output(plain, "snapshot", "status", "-", "-w", "json")
		if !strings.Contains(want, fmt.Sprintf(`"revision":2,"totalKey":1,"totalSize":%d}`, len(plain))) {
			t.Errorf("status of a snapshot of %d bytes: %s", len(plain), want)
		}
		for name, magic := range map[string]string{"a.db.gz": "\x1f\x8b", "a.zip": "PK", "a.db.tar": "a.db\x00", "a.tar.zst": "\x28\xb5"} {
			file := filepath.Join(tmp, name)
			output("", "snapshot", "save", file, "--endpoint", addr)
			content, err := os.ReadFile(file)
			if err != nil || !strings.HasPrefix(string(content), magic) {
				t.Errorf("%s begins with %.8q, %v", name, content, err)
			}
			if got := output(string(content), "--write-out=json", "snapshot", "status", "-"); got != want {
				t.Errorf("%s: %s, want %s", name, got, want)
			}
		}
		var stderr strings.Builder
		full := &cmdline.Process{Out: fullDisk{}, Err: &stderr, Env: env, Network: bubble.Network(t)}
		if code := run(full, []string{"snapshot", "save", "-", "--endpoint", addr}); code != cmdline.ExitOutput {
			t.Errorf("saved to a full disk: exit %d, %s", code, &stderr)
		}
		out := output(plain, "snapshot", "restore", "-", "--data-dir", filepath.Join(tmp, "r"), "--name", "m1", "--wal-dir", "w",
			"--initial-cluster", "m1=http://a:2380,m2=http://b:2380", "--initial-cluster-token", "blue",
			"--initial-advertise-peer-urls", "http://a:2380", "--initial-memory-map-size", "0", "--bump-revision", "9", "--mark-compacted")
		if !strings.Contains(out, "--name m1 --cluster blue") || !strings.Contains(out, "--seeds a:2380,b:2380") {
			t.Errorf("restored with the flags of etcdutl:\n%s", out)
		}
	})
}

// Kubernetes' manual writes etcdutl's flags before the command. etcdutl's other commands must not
// run the commands of muster that have the same name.
func TestUnderTheNameEtcdutl(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		file, dir := filepath.Join(t.TempDir(), "snapshot.db"), filepath.Join(t.TempDir(), "restored")
		addr, _ := alone(t, "n1", t.TempDir())
		runCommand(t, nil, "put", "a", "1", "--endpoint", addr)
		runCommand(t, nil, "snapshot", "save", file, "--endpoint", addr)
		saved, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		db := saved[:len(saved)-32] // without the checksum, as in etcd's data directory
		if err := errors.Join(os.WriteFile(file+".db", db, 0o600), os.WriteFile(file+".cut", db[:len(db)-4096], 0o600)); err != nil {
			t.Fatal(err)
		}
		for _, tt := range []struct {
			line, says string
			code       cmdline.ExitCode
		}{
			{"snapshot status " + file, ", 2, 1, ", cmdline.ExitOK},
			{"snapshot status " + file + ".db", ", 2, 1, ", cmdline.ExitOK},
			{"snapshot status " + file + ".cut", "incomplete", cmdline.ExitFailed},
			{"--write-out=table snapshot status " + file, "REVISION", cmdline.ExitOK},
			{"-w json snapshot status " + file, `"revision":2`, cmdline.ExitOK},
			{"--data-dir " + dir + " snapshot restore " + file, "revision", cmdline.ExitOK},
			{"version", "etcdutl version: " + server.EtcdVersion, cmdline.ExitOK},
			{"defrag --data-dir " + dir, "muster frees the space", cmdline.ExitUsage},
			{"migrate --data-dir " + dir, `unknown command "migrate" for "etcdutl"`, cmdline.ExitUsage},
		} {
			var out strings.Builder
			code := runAs(&cmdline.Process{Out: &out, Err: &out}, "/usr/local/bin/etcdutl", strings.Fields(tt.line))
			if code != tt.code || !strings.Contains(out.String(), tt.says) {
				t.Errorf("etcdutl %s: code %d, want %d and %q\n%s", tt.line, code, tt.code, tt.says, &out)
			}
		}
		addr, _ = alone(t, "default", dir)
		if _, out, errs := runCommand(t, nil, "get", "a", "--endpoint", addr); !strings.Contains(out, "1") {
			t.Errorf("the restored member lacks the key: %s%s", out, errs)
		}
	})
}
