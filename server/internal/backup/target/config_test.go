package target

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
)

func TestLocations(t *testing.T) {
	for location, want := range map[string]string{
		"/var/backups/":            "/var/backups",
		"backups":                  "backups",
		"./a:b":                    "a:b",
		"s3":                       "s3",
		"file:///var/my%20backups": "/var/my backups",
		"FILE://localhost/var/b/":  "/var/b",
		"file:/var/b":              "/var/b",
	} {
		c := Config{Location: location}
		if err := c.Check(); err != nil || !c.IsDirectory() || c.Directory() != filepath.FromSlash(want) {
			t.Errorf("%s: got the directory %q, %v; want %q", location, c.Directory(), err, want)
		}
	}
	for location, want := range map[string]string{
		"s3://bucket":            "",
		"S3://bucket/":           "",
		"s3://bucket//a//b/":     "a/b/",
		"s3://bucket/a b%20#?@:": "a b%20#?@:/",
	} {
		c := Config{Location: location}
		if bucket, prefix, err := c.bucketAndPrefix(); err != nil || c.IsDirectory() || bucket != "bucket" || prefix != want {
			t.Errorf("%s: got %q, %q, %v; want the prefix %q", location, bucket, prefix, err, want)
		}
	}
}

func TestEndpoints(t *testing.T) {
	for endpoint, want := range map[string]string{
		"s3.example.com":          "https://s3.example.com",
		"localhost:9000":          "https://localhost:9000",
		" HTTP://127.0.0.1:9000/": "http://127.0.0.1:9000",
		"[::1]:9000":              "https://[::1]:9000",
	} {
		if u, err := parseEndpoint(endpoint); err != nil || u.String() != want {
			t.Errorf("%s: got %v, %v; want %s", endpoint, u, err, want)
		}
	}
}

func TestCheckRefusesMistakesWithoutRepeatingSecrets(t *testing.T) {
	const s3 = "s3://bucket"
	for c, want := range map[Config]string{
		{}:                          "empty",
		{Location: "s3:/bucket"}:    "begins with s3://",
		{Location: "s3:bucket"}:     "begins with s3://",
		{Location: "s3//bucket"}:    "begins with s3://",
		{Location: " s3://bucket"}:  "space",
		{Location: "/backups\r"}:    "control character",
		{Location: "'s3://bucket'"}: "neither",
		{Location: "gs://bucket"}:   "gs:// is not supported",
		{Location: "host:/backups"}: "colon",
		{Location: "~/backups"}:     "full path",
		{Location: "file://var/b"}:  "three slashes",
		{Location: "file://"}:       "three slashes",
		{Location: "s3://"}:         "name of a bucket",
		{Location: "s3:///bucket"}:  "name of a bucket",
		{Location: s3 + "/a/../b"}:  `".."`,

		{Location: s3 + "/" + strings.Repeat("a", 800)}:    "longer",
		{Location: "s3://localhost:9000/bucket"}:           "endpoint",
		{Location: "https://id:hidden@example.com/bucket"}: "endpoint",
		{Location: "s3://id:hidden@bucket"}:                "credentials",
		{Location: "s3://id:hidden/+x@bucket"}:             "credentials",
		{Location: s3 + "/p?secret_key=hidden"}:            "credentials",
		{Location: "file://id:hidden@localhost/b"}:         "file URL",
		{Location: "bucket/p", Endpoint: "example.com"}:    "is a directory",

		{Location: s3, Endpoint: "https://id:hidden/x@example.com"}: "credentials",
		{Location: s3, Endpoint: "example.com?key=hidden"}:          "credentials",
		{Location: s3, Endpoint: "id:hidden"}:                       "host:port",
		{Location: s3, Endpoint: "ftp://example.com"}:               "host:port",
		{Location: s3, Endpoint: "http:/example.com"}:               "host:port",
		{Location: s3, Endpoint: "example.com:70000"}:               "65535",
		{Location: s3, Endpoint: "example.com/bucket"}:              "path",
		{Location: s3, Region: "EU (Frankfurt)"}:                    "region",
	} {
		if err := c.Check(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("%+v: got %v, want an error with %q", c, err, want)
		}
	}
}

// FuzzConfig: a valid configuration is a directory or a bucket, and means the same when it is printed.
func FuzzConfig(f *testing.F) {
	f.Add("s3://bucket/a//b", "http://localhost:9000")
	f.Add("file:///a%20b", "")
	f.Add("s3//x", "[::1]")
	f.Fuzz(func(t *testing.T, location, endpoint string) {
		c := Config{Location: location, Endpoint: endpoint}
		if c.Check() != nil {
			return
		}
		if c.IsDirectory() != (c.Directory() != "") {
			t.Fatalf("IsDirectory is %t, but the directory is %q", c.IsDirectory(), c.Directory())
		}
		if c.IsDirectory() {
			return
		}
		name, prefix, _ := c.bucketAndPrefix()
		printed := Config{Location: (&bucket{name: name, prefix: prefix}).String()}
		if n, p, err := printed.bucketAndPrefix(); err != nil || n != name || p != prefix {
			t.Fatalf("%q, %q are printed as %s, which is %q, %q, %v", name, prefix, printed.Location, n, p, err)
		}
	})
}

func TestPathStyleInJSON(t *testing.T) {
	for text, want := range map[string]PathStyle{
		`{"to":"/a"}`:                       0,
		`{"to":"/a","s3_path_style":true}`:  BucketInPath,
		`{"to":"/a","s3_path_style":false}`: BucketInHost,
	} {
		var c Config
		check(t, json.Unmarshal([]byte(text), &c))
		if again, _ := json.Marshal(c); c.PathStyle != want || string(again) != text {
			t.Errorf("%s: got %+v, and then %s", text, c, again)
		}
		if err := c.Check(); (err != nil) != (want == BucketInPath) { // a template may say false for any target
			t.Errorf("%s: %v", text, err)
		}
	}
}
