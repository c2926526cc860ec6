package target

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestAllowlistComparesWholeNames(t *testing.T) {
	t.Setenv("AWS_ENDPOINT_URL_S3", "https://env.example")
	t.Setenv("AWS_CA_BUNDLE", "")
	entries := []string{"/backups/a/", "s3://bucket/prod", "s3://whole", "https://S3.example:443/other/x"}
	list, err := ParseAllowlist(entries, Config{CAFile: "/ca.crt"})
	if err != nil {
		t.Fatal(err)
	}
	for c, want := range map[Config]bool{
		{Location: "/backups/a"}:                 true,
		{Location: "file:///backups/a/b"}:        true,
		{Location: "/backups/a-2"}:               false,
		{Location: "/backups"}:                   false,
		{Location: "/backups/a/../b"}:            false,
		{Location: "file:///backups/a/%2e%2e/b"}: false,

		{Location: "s3://bucket/prod"}:      true,
		{Location: "s3://bucket//prod/a"}:   true,
		{Location: "s3://whole/a"}:          true,
		{Location: "s3://bucket/prod-2"}:    false,
		{Location: "s3://bucket/prod/../a"}: false,
		{Location: "s3://bucket"}:           false,
		{Location: "s3://whole-2"}:          false,
		{Location: "s3://other/x"}:          false,

		{Location: "s3://whole", Endpoint: "env.example:443"}:       true,
		{Location: "s3://whole", Endpoint: "http://env.example"}:    false,
		{Location: "s3://whole", Endpoint: "env.example.test"}:      false,
		{Location: "s3://whole", Endpoint: "s3.example"}:            false,
		{Location: "s3://other/x", Endpoint: "s3.example"}:          true,
		{Location: "s3://other/x", Endpoint: "s3.example:9000"}:     false,
		{Location: "s3://whole", CAFile: "/ca.crt", Region: "eu-1"}: true,
		{Location: "s3://whole", CAFile: "/backups/a/other-ca.crt"}: false,
		{Location: "s3://whole", Region: "another.host"}:            false,
	} {
		if err := list.Check(c); (err == nil) != want {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestBucketDoesNotMakeADomainOfAShortHostName(t *testing.T) {
	for _, tt := range []struct {
		own  Config
		want bool
	}{
		{Config{Endpoint: "http://storage:9000"}, false},
		{Config{Endpoint: "http://storage:9000", PathStyle: BucketInHost}, true},
		{Config{Endpoint: "http://localhost:9000"}, true},
		{Config{Endpoint: "s3.example"}, true},
	} {
		list, err := ParseAllowlist([]string{bucketURL}, tt.own)
		check(t, err)
		if err := list.Check(Config{Location: bucketURL, Endpoint: tt.own.Endpoint, PathStyle: BucketInHost}); (err == nil) != tt.want {
			t.Errorf("%+v: %v", tt.own, err)
		}
	}
}

func TestWrongAllowlistIsRefused(t *testing.T) {
	for _, list := range []string{"", "backups", "none,/a", "s3://bucket/*", "https://host", "https://id:secret@host/bucket", "s3://"} {
		if _, err := ParseAllowlist(strings.Split(list, ","), Config{}); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", list, err)
		}
	}
	if none, err := ParseAllowlist([]string{AllowNone}, Config{}); err != nil || none.Check(Config{Location: "/a"}) == nil {
		t.Errorf("none allows a target, or is invalid: %v", err)
	}
}

func TestLinkDoesNotLeadOutOfAnAllowedDirectory(t *testing.T) {
	inside, outside := t.TempDir(), t.TempDir()
	allowed := filepath.Join(t.TempDir(), "allowed") // may itself be a link
	for link, to := range map[string]string{allowed: inside, filepath.Join(inside, "link"): outside} {
		if err := os.Symlink(to, link); err != nil {
			t.Skip(err)
		}
	}
	list, err := ParseAllowlist([]string{allowed}, Config{})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		dir, folder string
		want        bool
	}{{"new", "series", true}, {"link/new", "", false}, {"", "link", false}} {
		c := Config{Location: filepath.Join(allowed, tt.dir)}
		if _, err := Open(t.Context(), c, Options{Create: true, Folder: tt.folder, Allowed: list}); (err == nil) != tt.want {
			t.Errorf("%+v: %v", tt, err)
		}
	}
	for dir, want := range map[string]bool{"new/a": true, "link/new": false} {
		if err := list.CheckOnDisk(Config{Location: filepath.Join(allowed, dir)}); (err == nil) != want {
			t.Errorf("%s: %v", dir, err)
		}
	}
	if files, _ := os.ReadDir(outside); len(files) > 0 {
		t.Errorf("%v was created outside", files)
	}
}

// A redirect would take the session token to a server that no list allows.
func TestRedirectIsNotFollowed(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	var reached atomic.Bool
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	defer other.Close()
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", other.URL)
		w.WriteHeader(http.StatusTemporaryRedirect)
		_, _ = w.Write([]byte("<Error><Code>TemporaryRedirect</Code></Error>"))
	}))
	defer first.Close()
	b, err := Open(t.Context(), Config{Location: "s3://bucket", Endpoint: first.URL}, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	if _, err := b.List(t.Context(), ""); err == nil || reached.Load() {
		t.Errorf("the redirect was followed: %v", err)
	}
}
