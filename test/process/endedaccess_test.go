package process

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestAuthenticationOutlastsACrashOfAllMembers(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	succeeds(t, ms[0], "put", "k", "secret")
	succeeds(t, ms[0], "user", "add", "root:root")
	succeeds(t, ms[0], "auth", "enable")
	for _, m := range ms { // a linearizable read shows that the member has the entry
		succeeds(t, m, "auth", "status")
	}
	for _, m := range ms {
		m.Kill()
	}
	for _, m := range ms {
		m.start()
		for _, command := range [][]string{{"get", "k", "--consistency", "s"}, {"snapshot", "save", filepath.Join(t.TempDir(), "db")}} {
			eventually(t, "the request is refused", func() bool {
				out, code := muster(t, append(command, "--endpoint", m.Client)...)
				if code == 0 {
					t.Fatalf("%s, started alone, has served %q: %s", m.Name, command, out)
				}
				t.Log(out)
				return strings.Contains(out, "--user")
			})
		}
		m.Kill()
	}
}

func TestMigrationWithUsersEndsAnAnonymousWatch(t *testing.T) {
	t.Parallel()
	source, m := migrationSource(t), startSingle(t, "n1")
	succeeds(t, source, "put", "k", "secret")
	succeeds(t, source, "user", "add", "root:root")
	succeeds(t, source, "auth", "enable")
	ready(t, m)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	watch := dial(t, m).Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	<-watch
	muster(t, "migrate", "--from", source.Client, "--etcd-user", "root:root", "--endpoint", m.Client)
	if resp := <-watch; len(resp.Events) > 0 || resp.Err() == nil || !strings.Contains(resp.Err().Error(), "user name is empty") {
		t.Errorf("the watch has returned %v, %v", resp.Events, resp.Err())
	}
}
