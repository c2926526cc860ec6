package process

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestMembersRefuseTargetsOutsideOfTheirList(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	defer other.Close()
	dir, m := filepath.Join(t.TempDir(), "backups"), newMember(t, "n1", "--single")
	m.Prefix = []string{"env", "AWS_ACCESS_KEY_ID=id", "AWS_SECRET_ACCESS_KEY=secret", "AWS_ENDPOINT_URL_S3=http://" + m.Peer}
	refused := func(args ...string) {
		t.Helper()
		out, code := muster(t, append([]string{"backup", "set", "--endpoint", m.Client}, args...)...)
		if code == 0 || !strings.Contains(out, "not allowed by --backup-allow") {
			t.Errorf("%v: exit %d\n%s", args, code, out)
		}
	}
	m.start()
	ready(t, m)
	refused("--to", "s3://bucket/prod", "--s3-endpoint", other.URL)
	m.Kill()

	m.start("--backup-allow", dir+",s3://bucket/prod")
	ready(t, m)
	refused("--to", dir+"-2")
	refused("--to", "s3://bucket/prod", "--s3-endpoint", other.URL)
	if _, err := os.Stat(dir + "-2"); err == nil || requests.Load() > 0 {
		t.Errorf("a refused target was used: %v, %d requests", err, requests.Load())
	}
	if out, code := muster(t, "backup", "set", "--endpoint", m.Client, "--to", dir); code != 0 {
		t.Errorf("the allowed target: exit %d\n%s", code, out)
	}
	out, code := muster(t, "serve", "--single", "--data-dir", t.TempDir(), "--backup-allow", dir, "--backup-to", dir+"-2")
	if code != 2 || !strings.Contains(out, "not allowed") {
		t.Errorf("--backup-to: exit %d\n%s", code, out)
	}
}
