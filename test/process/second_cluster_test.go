package process

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	lib "github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// statusCode returns the status with which the member responds to a GET request.
func (m *member) statusCode(path string) int {
	resp, err := http.Get("http://" + m.Client + path)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

// The founder of a cluster is wiped and started with the same flags, first while the other
// members are down, and then while they run.
func TestWipedSingleFounder(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := newMember(t, "n1")
	n2, n3 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer), newMember(t, "n3", "--join-only", "--seeds", n1.Peer)
	n1.asEtcd("new", n1)
	ready(t, n1)
	for _, m := range []*member{n2, n3} {
		if out, code := muster(t, "approve", m.Peer, "--endpoint", n1.Client); code != 0 {
			t.Fatal(out)
		}
		m.Flags = append(m.Flags, "--cluster", "etcd-cluster")
		m.start()
	}
	id := ready(t, n1, n2, n3)
	voters(t, n2, 3)
	voters(t, n3, 3)
	put(t, dial(t, n1), "key", "value")

	for _, m := range []*member{n1, n2, n3} {
		m.Kill()
	}
	n1.wipe()
	n1.asEtcd("new", n1)
	ready(t, n1)
	n2.start()
	n3.start()
	says(t, "conflict_two_clusters", n1, n2, n3)
	says(t, "conflict_founded_again", n1)
	for _, path := range []string{"/health", "/health?serializable=true", "/readyz"} {
		eventually(t, "only n1 fails "+path, func() bool {
			return n1.statusCode(path) == http.StatusServiceUnavailable && n2.statusCode(path) == http.StatusOK
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if resp, err := dial(t, n1).Get(ctx, "key", clientv3.WithSerializable()); err == nil {
		t.Fatalf("n1 serves a read: %v", resp)
	}
	if got := get(t, dial(t, n1, n2), "key"); got != "value" {
		t.Fatalf("a client with both endpoints gets %q", got)
	}

	// On a busy machine the members may miss the second in which n1 waits for them.
	eventually(t, "n1 joins", func() bool {
		n1.Kill()
		n1.wipe()
		n1.asEtcd("new", n1)
		return ready(t, n1) == id
	})
	if got := get(t, dial(t, n1), "key"); got != "value" {
		t.Fatalf("n1 has %q", got)
	}
}

func TestRevokedTokenFoundsNoSecondCluster(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	token, file := lib.NewToken(0), filepath.Join(t.TempDir(), "token")
	info, err := lib.ParseToken(token)
	if err := errors.Join(err, os.WriteFile(file, []byte(token), 0o600)); err != nil {
		t.Fatal(err)
	}
	ms := named(t, 3)
	n1, late := ms[0], ms[1:]
	n1.start("--single", "--token-file", file)
	var next string
	eventually(t, "a second token is added", func() bool {
		var code int
		next, code = muster(t, "token", "create", "--ttl", "0", "--endpoint", n1.Client, "--token-file", file)
		return code == 0
	})
	if out, code := muster(t, "token", "revoke", info.ID, "--endpoint", n1.Client, "--token-file", file); code != 0 {
		t.Fatal(next, out)
	}
	for _, m := range late {
		m.Flags = []string{"--expect", "2", "--seeds", strings.Join([]string{n1.Peer, late[0].Peer, late[1].Peer}, ","), "--token-file", file}
		m.start()
	}
	for _, m := range late {
		eventually(t, m.Name+" logs the refusal", func() bool { return strings.Contains(m.Output(), "founds no other") })
	}
	time.Sleep(3 * time.Second) // three election timeouts in which it must not happen
	for _, m := range late {
		out, _ := muster(t, "why", "--output", "json", "--endpoint", m.Client, "--token-file", file)
		if !strings.Contains(out, `"cluster_exists"`) {
			t.Fatalf("%s: %s", m.Name, out)
		}
	}
}
