package cli

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// program is a cluster of a program that embeds the library. Its state is one large command.
type program struct {
	*mustertest.Cluster
	backupUser
	routes map[string]*admin.Routes
}

var programState = strings.Repeat("state ", 50_000)

// withProgram calls test with a program of three members, in virtual time. The endpoint serves the snapshots of n1.
func withProgram(t *testing.T, change func(*muster.Config), test func(t testing.TB, p *program)) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		p := &program{backupUser: backupUser{TB: t}, routes: map[string]*admin.Routes{}}
		p.Cluster = mustertest.New(t, mustertest.Options{
			Config: func(name string, cfg *muster.Config) {
				if cfg.Cluster, cfg.AppVersion = "orders", 2; change != nil {
					change(cfg)
				}
				p.routes[name] = admin.Attach(cfg)
			},
			Start: func(m *mustertest.Member) func() { p.routes[m.Name].ReadOnly(m.Node); return nil },
		})
		p.Start()
		p.Ready(t.Context(), "n1", "n2")
		if _, err := p.Member("n1").Propose(t.Context(), []byte(programState)); err != nil {
			t.Fatal(err)
		}
		p.endpoint = serveHTTP(t, p.handler("n1", nil).ServeHTTP)
		test(t, p)
	})
}

// handler returns the routes of a member. wrap, if not nil, serves the snapshots with the help of the usual handler.
func (p *program) handler(name string, wrap func(http.ResponseWriter, *http.Request, http.Handler)) *http.ServeMux {
	mux, node := http.NewServeMux(), p.Member(name).Node
	mux.Handle("/v1/", p.routes[name].ReadOnly(node))
	mux.HandleFunc("/v1/snapshot", func(w http.ResponseWriter, r *http.Request) {
		if h := p.routes[name].Snapshot(node); wrap != nil {
			wrap(w, r, h)
		} else {
			h.ServeHTTP(w, r)
		}
	})
	return mux
}

// at returns the flag for an endpoint that serves h.
func at(t testing.TB, h http.Handler) string { return " --endpoint " + serveHTTP(t, h.ServeHTTP) }

func wantEmpty(t testing.TB, dir string) {
	t.Helper()
	if files, _ := os.ReadDir(dir); len(files) > 0 {
		t.Errorf("files are left: %v", files)
	}
}

func TestAProgramIsSavedAndRestoredInEachFormat(t *testing.T) {
	withProgram(t, nil, func(t testing.TB, p *program) {
		p.Ready(t.Context(), "n3")
		if err := p.Member("n1").RequireVersion(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		for i, name := range []string{"plain", "a.gz", "a.zst", "a.tar.gz", "a.zip", "-"} {
			file, dir := filepath.Join(t.TempDir(), name), t.TempDir()
			if name == "-" {
				file = fileWith(t, p.try(cmdline.ExitOK, "snapshot save -", "to standard output"))
			} else {
				var saved struct{ Bytes, Index int64 }
				p.decode(cmdline.ExitOK, "snapshot save "+file, &saved)
				if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 || info.Size() != saved.Bytes || saved.Index < 2 {
					t.Errorf("%s: %v, %v, reported as %+v", name, info, err, saved)
				}
			}
			p.try(cmdline.ExitOK, "snapshot status "+file, "orders", "n1,n2,n3")
			p.try(cmdline.ExitOK, "snapshot status -o json "+file, `"app_version": 2`)
			p.try(cmdline.ExitFailed, "snapshot print "+file, "doesn't use package typed")
			content, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			wantReadable(t, name, content)
			command := []string{"restore ", "snapshot restore "}[i%2] + file + " --name n2 --data-dir " + dir
			out := p.try(cmdline.ExitOK, command, `Name: "n2", Cluster: "orders"`, "AppVersion must be at least 2")
			if _, err := os.Stat(filepath.Join(dir, "member")); err == nil || strings.Contains(out, "muster serve") {
				t.Errorf("%s has etcd's layout or the server's advice:\n%s", command, out)
			}
			state := new(mustertest.Journal)
			node, err := muster.Start(t.Context(), muster.Config{
				Name: "n2", Cluster: "orders", DataDir: dir, AppVersion: 2, Single: true, PeerListen: "127.0.0.1:0", Network: bubble.Network(t),
			}, state)
			if err != nil {
				t.Fatal(err)
			}
			if err := node.Ready(t.Context()); err != nil || state.Count(programState) != 1 {
				t.Errorf("%s: the state is not restored: %v", name, err)
			}
			node.Close()
		}
	})
}

// wantReadable checks that the library, and the commands through standard input, read the program's snapshot file.
func wantReadable(t testing.TB, name string, file []byte) {
	t.Helper()
	restore := func(file []byte) error {
		_, err := muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{Name: "n1"}, bytes.NewReader(file))
		return err
	}
	if err := restore(file); err != nil {
		t.Errorf("RestoreFrom %s: %v", name, err)
	}
	if err := restore(file[:len(file)-1]); !errors.Is(err, muster.ErrBadBackup) {
		t.Errorf("RestoreFrom %s without its last byte: %v", name, err)
	}
	if err := mustertest.LoadSnapshot(t, fileWith(t, string(file)), new(mustertest.Journal)); err != nil {
		t.Errorf("LoadSnapshot %s: %v", name, err)
	}
	for command, want := range map[string]string{"status": "n1,n2,n3", "print": "doesn't use package typed"} {
		var out strings.Builder
		run(&cmdline.Process{In: bytes.NewReader(file), Out: &out, Err: &out, Env: environment(nil)}, []string{"snapshot", command, "-"})
		if !strings.Contains(out.String(), want) {
			t.Errorf("snapshot %s - <%s: %s", command, name, &out)
		}
	}
}

func TestSnapshotSaveSaysWhatAProgramMustAdd(t *testing.T) {
	withProgram(t, nil, func(t testing.TB, p *program) {
		dir, routes, node := t.TempDir(), p.routes["n1"], p.Member("n1").Node
		for _, h := range []http.Handler{routes.ReadOnly(node), routes.ReadWrite(node)} {
			p.try(cmdline.ExitFailed, "snapshot save "+dir+"/a"+at(t, h), `http.Handle("/v1/snapshot", routes.Snapshot(node))`)
		}
		p.try(cmdline.ExitUsage, "snapshot save --format native "+dir+"/a", "--format does not apply")
		wantEmpty(t, dir)
	})
}

func TestSnapshotSaveFindsAProgramsHandler(t *testing.T) {
	withProgram(t, nil, func(t testing.TB, p *program) {
		save := "snapshot save --overwrite " + filepath.Join(t.TempDir(), "a")
		guarded := at(t, p.handler("n1", func(w http.ResponseWriter, r *http.Request, h http.Handler) {
			if _, password, _ := r.BasicAuth(); password != "secret" {
				http.Error(w, "log in", http.StatusUnauthorized)
				return
			}
			h.ServeHTTP(w, r)
		}))
		p.try(cmdline.ExitFailed, save+guarded, "log in")
		p.try(cmdline.ExitOK, save+guarded+" --user operator:secret")
		p.try(cmdline.ExitOK, save+at(t, http.StripPrefix("/7", p.handler("n1", nil)))+" --route-prefix /7")

		alone := http.NewServeMux() // without /v1/, and with a route that has the name of one of etcd
		alone.Handle("/v1/snapshot", p.routes["n1"].Snapshot(p.Member("n1").Node))
		alone.HandleFunc("/version", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"version":"7"}`) })
		p.try(cmdline.ExitOK, save+at(t, alone))
	})
}

func TestSnapshotSaveNeedsAProgramsMemberWithDataAndAQuorum(t *testing.T) {
	withWitness := func(cfg *muster.Config) {
		if cfg.Name == "n3" {
			cfg.Role = cluster.Witness
		}
	}
	withProgram(t, withWitness, func(t testing.TB, p *program) {
		dir := t.TempDir()
		n1, n2, witness := " --endpoint "+p.endpoint, at(t, p.handler("n2", nil)), at(t, p.handler("n3", nil))
		p.try(cmdline.ExitFailed, "snapshot save "+dir+"/a"+witness, "witness")
		p.Isolate("n1")
		time.Sleep(5 * time.Second)
		began := time.Now()
		p.try(cmdline.ExitFailed, "snapshot save --timeout 2s "+dir+"/a", "way out")
		if wantEmpty(t, dir); time.Since(began) > 5*time.Second {
			t.Errorf("the command has waited for %v", time.Since(began))
		}
		p.try(cmdline.ExitOK, "snapshot save "+dir+"/a --endpoint "+nobody(t)+witness+n1+n2)

		const doubt = "no quorum confirmed"
		p.try(cmdline.ExitFailed, "snapshot save --timeout 2s "+dir+"/b", "--allow-doubtful")
		p.try(cmdline.ExitIncomplete, "snapshot save --allow-doubtful "+dir+"/b.gz", doubt)
		p.try(cmdline.ExitIncomplete, "snapshot status "+dir+"/b.gz", doubt)
		p.try(cmdline.ExitIncomplete, "restore --name n1 --data-dir "+dir+"/restored "+dir+"/b.gz", doubt)
	})
}

func TestOnlySilenceEndsTheTransferOfAProgramsSnapshot(t *testing.T) {
	withProgram(t, nil, func(t testing.TB, p *program) {
		// inHalves returns a handler that calls between in the middle of the file, and then sends what that returns.
		inHalves := func(between func(ctx context.Context, rest []byte) []byte) *http.ServeMux {
			return p.handler("n1", func(w http.ResponseWriter, r *http.Request, h http.Handler) {
				whole := httptest.NewRecorder()
				h.ServeHTTP(whole, r)
				time.Sleep(time.Minute) // a large state takes long to save
				w.Header().Set("Content-Type", whole.Header().Get("Content-Type"))
				w.Write(whole.Body.Next(whole.Body.Len() / 2))
				w.Write(between(r.Context(), whole.Body.Bytes()))
			})
		}
		slow := inHalves(func(_ context.Context, rest []byte) []byte { time.Sleep(time.Minute); return rest })
		p.try(cmdline.ExitOK, "snapshot save --timeout 5s "+t.TempDir()+"/a"+at(t, slow))

		freezing, frozen := http.NewServeMux(), make(chan struct{})
		defer close(frozen)
		freezing.Handle("/", inHalves(func(ctx context.Context, _ []byte) []byte { <-ctx.Done(); return nil }))
		freezing.HandleFunc("/v1/status", func(http.ResponseWriter, *http.Request) { <-frozen })
		for says, h := range map[string]http.Handler{
			"does not respond":   freezing,
			"ended the transfer": inHalves(func(context.Context, []byte) []byte { panic(http.ErrAbortHandler) }),
			"truncated":          inHalves(func(context.Context, []byte) []byte { return nil }),
			"damaged":            inHalves(func(_ context.Context, rest []byte) []byte { rest[0]++; return rest }),
		} {
			dir := t.TempDir()
			p.try(cmdline.ExitFailed, "snapshot save --timeout 5s "+dir+"/a"+at(t, h), says)
			p.try(cmdline.ExitFailed, "snapshot save --timeout 5s "+dir+"/a.gz"+at(t, h), says)
			p.try(cmdline.ExitFailed, "snapshot save --timeout 5s -"+at(t, h))
			wantEmpty(t, dir)
		}
	})
}

func TestSnapshotSaveOfAProgramOverTLS(t *testing.T) {
	routes := map[string]*admin.Routes{}
	c := mustertest.New(t, mustertest.Options{Founders: 1, Config: func(name string, cfg *muster.Config) { routes[name] = admin.Attach(cfg) }})
	c.Start()
	c.Ready(t.Context())
	p := &program{Cluster: c, routes: routes, backupUser: backupUser{TB: t}}
	for _, http2 := range []bool{false, true} { // with HTTP/2, gRPC can connect
		web := httptest.NewUnstartedServer(p.handler("n1", nil))
		web.EnableHTTP2, web.Config.ErrorLog = http2, log.New(io.Discard, "", 0)
		web.StartTLS()
		defer web.Close()
		p.endpoint = web.URL
		authority := fileWith(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw})))
		p.try(cmdline.ExitFailed, "snapshot save "+t.TempDir()+"/a", "certificate")
		p.try(cmdline.ExitOK, "snapshot save "+t.TempDir()+"/a --user a:b --cacert "+authority)
	}
}

func TestRestoreOfAProgramRefusesMistakes(t *testing.T) {
	withProgram(t, nil, func(t testing.TB, p *program) {
		content, parent := p.try(cmdline.ExitOK, "snapshot save -"), t.TempDir()
		file, to := fileWith(t, content), " --data-dir "+filepath.Join(parent, "new")
		for _, command := range []string{"restore ", "snapshot restore "} {
			p.try(cmdline.ExitUsage, command+file+to, "Config.Name", `"n1" "n2" "n3"`)
			p.try(cmdline.ExitUsage, command+file+" --name n1", "Config.DataDir")
			for _, flag := range []string{"--bump-revision=1", "--mark-compacted", "--initial-cluster=n1=http://a:1", "--skip-hash-check"} {
				name, _, _ := strings.Cut(flag, "=")
				p.try(cmdline.ExitUsage, command+file+to+" --name n1 "+flag, name+" does not apply")
			}
		}
		p.try(cmdline.ExitFailed, "restore --name n1 "+fileWith(t, content[:len(content)-1])+to, "truncated")
		p.try(cmdline.ExitFailed, "snapshot status "+fileWith(t, content[:len(content)-1]+"?"), "damaged")
		p.try(cmdline.ExitUsage, "snapshot status -w fields "+file, "does not apply")
		p.try(cmdline.ExitFailed, "snapshot convert "+file+" "+parent+"/converted", "Node.Backup")
		if left, _ := filepath.Glob(parent + "/*/*"); len(left) != 1 || filepath.Base(left[0]) != "assembling" {
			t.Errorf("the files %v are left, want only the mark of an unfinished restore", left)
		}

		p.try(cmdline.ExitOK, "restore --name m1 --cluster other "+file+to, `"m1" is a new name`, `Cluster: "other"`)
		p.try(cmdline.ExitData, "restore --name m1 "+file+to, "choose one that is empty")

		p.Crash("n1")
		before, _ := os.ReadDir(p.Dir("n1"))
		for _, command := range []string{"restore ", "snapshot restore "} {
			for _, from := range []string{file, releasedFiles + "cfc75f0/store.snapshot"} {
				p.try(cmdline.ExitData, command+from+" --name n1 --data-dir "+p.Dir("n1"), "choose one that is empty")
			}
		}
		if after, _ := os.ReadDir(p.Dir("n1")); fmt.Sprint(after) != fmt.Sprint(before) {
			t.Errorf("the member's directory had %v, and has %v", before, after)
		}
	})
}

func TestStatusShowsAProgramsVersions(t *testing.T) {
	upgraded := func(cfg *muster.Config) { cfg.AppVersion = map[string]int{"n1": 0, "n2": 17, "n3": 17}[cfg.Name] }
	withProgram(t, upgraded, func(t testing.TB, p *program) {
		p.Crash("n3")
		time.Sleep(time.Second)
		out := p.try(cmdline.ExitOK, "status", "requires application version 0\n", "APP-VERSION")
		for name, want := range map[string]string{"n1": "0", "n2": "17", "n3": "unknown"} {
			if got := p.find(`(?m)^\w+ +`+name+` +(?:\S+ +){7}(\S+)`, strings.ReplaceAll(out, ", ", ",")); got != want {
				t.Errorf("%s has the version %s, want %s:\n%s", name, got, want, out)
			}
		}
		if out := p.try(cmdline.ExitOK, "status -o json", `"required_version": 0`, `"app_version": 0`, `"app_version": 17`); strings.Count(out, "app_version") != 2 {
			t.Errorf("the member that is down has a version:\n%s", out)
		}

		p.endpoint, _ = alone(t, "a", t.TempDir())
		if out := p.try(cmdline.ExitOK, "status") + p.try(cmdline.ExitOK, "status -o json"); strings.Contains(strings.ToLower(out), "version") {
			t.Errorf("the server shows an application version:\n%s", out)
		}
	})
}
