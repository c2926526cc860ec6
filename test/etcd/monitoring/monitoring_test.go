// Package monitoring compares muster's metrics and health routes with those of a real etcd.
package monitoring

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func get(m *testproc.Member, path string) (body string, found bool) {
	resp, err := http.Get("http://" + m.Client + path)
	if err != nil {
		panic(err)
	}
	defer resp.Body.Close()
	return string(must(io.ReadAll(resp.Body))), resp.StatusCode != http.StatusNotFound
}

// find returns the first group of each match of a pattern, in which ^ and $ match at every line.
func find(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

func metrics(m *testproc.Member, pattern string) []string {
	page, _ := get(m, "/metrics")
	return find(pattern, page)
}

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}

func TestMetricsAndHealthRoutes(t *testing.T) {
	etcd, muster := startAndUse(t, system.Etcd), startAndUse(t, system.Muster)

	t.Run("keys, leases and events have the same values", func(t *testing.T) {
		const samples = `^(etcd_debugging_(lease_|server_lease_|mvcc_(keys|events|pending_events|total_put)_).*)`
		for i, role := range []string{"leader", "follower"} {
			eventually.NoError(t, "the values agree on the "+role, func() error {
				theirs, ours := metrics(etcd[i], samples), metrics(muster[i], samples)
				if !slices.Contains(theirs, "etcd_debugging_lease_revoked_total 2") || !slices.Equal(theirs, ours) {
					return fmt.Errorf("etcd:\n%s\nmuster:\n%s", strings.Join(theirs, "\n"), strings.Join(ours, "\n"))
				}
				return nil
			})
		}
	})

	t.Run("the reference lists what muster lacks", func(t *testing.T) {
		page := string(must(os.ReadFile(filepath.Join(system.Root(), "docs/reference/metrics.md"))))
		served, notServed, _ := strings.Cut(page, "\n## Not served\n")
		lacking := lackingRoutes(etcd[0], muster[0])
		ours := types(muster[0])
		// The page's tables are generated from the source, and so include metrics that appear only after use.
		for _, row := range find("^\\| `(\\w+` \\| (counter|gauge|histogram)) ", served) {
			name, kind, _ := strings.Cut(row, "` | ")
			ours[name] = kind
		}
		theirs := typesInSource(t)
		for name, kind := range types(etcd[0]) {
			if strings.HasPrefix(name, "etcd_") && theirs[name] == "" {
				t.Errorf("etcd serves %s, but the test has not found it in etcd's source", name)
			}
			theirs[name] = kind
		}
		for _, name := range slices.Sorted(maps.Keys(theirs)) {
			if ours[name] == "" {
				lacking = append(lacking, name)
			} else if ours[name] != theirs[name] {
				t.Errorf("%s is a %s, but a %s in etcd", name, ours[name], theirs[name])
			}
		}
		if listed := find("^\\| `([^`]+)`", notServed); !slices.Equal(listed, lacking) {
			t.Errorf("the section \"Not served\" must have these rows:\n%s", strings.Join(lacking, "\n"))
		}
	})
}

// startAndUse starts two members, and uses keys, leases and watches. It returns the leader and the follower.
func startAndUse(t *testing.T, kind system.Kind) []*testproc.Member {
	members := system.Start(t, kind.With("--metrics=extensive"), 2).Members
	if metrics(members[0], `^etcd_server_is_leader (1)`) == nil {
		members = []*testproc.Member{members[1], members[0]}
	}
	ctx := t.Context()
	var clients []*clientv3.Client
	for _, m := range members {
		c := must(clientv3.New(clientv3.Config{Endpoints: []string{m.Client}}))
		t.Cleanup(func() { c.Close() })
		clients = append(clients, c)
	}
	c := clients[1]
	for _, option := range []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrefix(), clientv3.WithPrevKV()} {
		<-c.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify(), option)
	}
	expiring := must(c.Grant(ctx, 2)).ID
	must(c.Put(ctx, "expiring", "v", clientv3.WithLease(expiring)))
	kept, revoked := must(c.Grant(ctx, 5000)).ID, must(c.Grant(ctx, 100)).ID
	must(c.Put(ctx, "revoked", "v", clientv3.WithLease(revoked)))
	must(c.Revoke(ctx, revoked))
	for _, c := range clients {
		must(c.KeepAliveOnce(ctx, kept))
		must(c.Txn(ctx).Then(clientv3.OpPut("a", "value"), clientv3.OpPut("b1", ""), clientv3.OpPut("b2", "v")).Commit())
		must(c.Put(ctx, "a", "", clientv3.WithIgnoreValue()))
		must(c.Delete(ctx, "b", clientv3.WithPrefix()))
		// These requests fail, and must not count.
		_, _ = c.KeepAliveOnce(ctx, revoked)
		_, _ = c.Revoke(ctx, revoked)
		_, _ = c.Txn(ctx).Then(clientv3.OpPut("c", "v"), clientv3.OpPut("d", "", clientv3.WithIgnoreValue())).Commit()
	}
	<-clients[0].Watch(ctx, "a", clientv3.WithRev(1))
	return members
}

// lackingRoutes returns the health routes that only etcd has, sorted.
func lackingRoutes(etcd, muster *testproc.Member) []string {
	routes := []string{"/debug/vars", "/health", "/livez", "/readyz", "/version"}
	for _, probe := range []string{"/livez", "/readyz"} {
		body, _ := get(etcd, probe+"?verbose")
		for _, check := range find(`^\[.\](\w+)`, body) {
			routes = append(routes, probe+"/"+check)
		}
	}
	slices.Sort(routes)
	return slices.DeleteFunc(routes, func(route string) bool {
		_, theirs := get(etcd, route)
		_, ours := get(muster, route)
		return ours || !theirs
	})
}

// types returns the type of each metric that m serves now.
func types(m *testproc.Member) map[string]string {
	all := map[string]string{}
	for _, line := range metrics(m, `^# TYPE (.*)`) {
		name, kind, _ := strings.Cut(line, " ")
		all[name] = kind
	}
	return all
}

// typesInSource returns the type of each metric that etcd's source defines. A running etcd shows some of them only
// after a failure or a snapshot.
func typesInSource(t *testing.T) map[string]string {
	dir := must(exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "go.etcd.io/etcd/server/v3").Output())
	options := regexp.MustCompile(`prometheus\.(\w+)Opts\{([^}]*)`)
	all := map[string]string{}
	err := filepath.WalkDir(strings.TrimSpace(string(dir)), func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") {
			for _, match := range options.FindAllStringSubmatch(string(must(os.ReadFile(path))), -1) {
				all[strings.Join(find(`(?:Namespace|Subsystem|Name): +"(\w+)"`, match[2]), "_")] = strings.ToLower(match[1])
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
