package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/wording"
)

// AllowNone is the [Allowlist] entry that forbids all backup targets.
const AllowNone = "none"

// Allowlist holds the backup targets that a member may use. It comes from the member's own configuration, because the
// cluster's settings must not decide where a machine writes files or sends its credentials. A nil *Allowlist allows
// every target.
type Allowlist struct {
	entries     []string // for messages
	own         Config
	endpoint    string // see ownEndpoint; as it was when the list was made
	directories []string
	buckets     []allowedBucket
}

// allowedBucket is an entry of an [Allowlist] that allows backups in an S3 bucket, below a prefix of object keys.
type allowedBucket struct {
	endpoint string // empty: the member's own
	name     string
	prefix   string // empty, or ends with a slash
}

// ParseAllowlist parses a list of allowed backup targets, and returns nil if it is empty. Each entry is [AllowNone], an
// absolute directory path, s3://bucket/prefix, or https://host:port/bucket/prefix, and covers everything below that
// location.
//
// The own parameter holds this member's S3 settings, which supply the only allowed CA file and the endpoint for s3://
// entries. If own.Endpoint is empty, the endpoint comes from the environment or the AWS profile.
func ParseAllowlist(entries []string, own Config) (*Allowlist, error) {
	if len(entries) == 0 {
		return nil, nil
	}
	if own.Endpoint != "" {
		if _, err := parseEndpoint(own.Endpoint); err != nil {
			return nil, err
		}
	}
	a := &Allowlist{own: own}
	for i, entry := range entries {
		entry = strings.TrimSpace(entry)
		if entry == AllowNone && len(entries) > 1 {
			return nil, errors.New("none can't be combined with other entries")
		}
		if err := a.add(entry); err != nil {
			return nil, fmt.Errorf("entry %d: %w", i+1, err) // the entry itself may contain credentials
		}
		a.entries = append(a.entries, entry)
	}
	if len(a.buckets) > 0 {
		a.endpoint = ownEndpoint()
	}
	return a, nil
}

// AllowOnly returns the list that allows the valid target c, with its settings for S3, and everything below it. name
// stands for the list's entries in messages.
func AllowOnly(c Config, name string) *Allowlist {
	a := &Allowlist{entries: []string{name}, own: c, directories: []string{c.Directory()}}
	if !c.IsDirectory() {
		bucket, prefix, _ := c.bucketAndPrefix()
		a.directories, a.buckets = nil, []allowedBucket{{"", bucket, prefix}}
		a.endpoint = ownEndpoint()
	}
	return a
}

func (a *Allowlist) add(entry string) error {
	c := Config{Location: entry}
	if scheme := c.scheme(); scheme == "http" || scheme == "https" {
		_, rest, _ := strings.Cut(entry, "://")
		host, path, _ := strings.Cut(rest, "/")
		if path == "" {
			return errors.New("the bucket is missing: write https://HOST:PORT/BUCKET/PREFIX")
		}
		c = Config{Location: "s3://" + path, Endpoint: scheme + "://" + host}
	}
	switch err := c.Check(); {
	case err != nil || entry == AllowNone:
		return err
	case strings.Contains(entry, "*"):
		return errors.New("there are no wildcards: an entry allows everything below it")
	case !c.IsDirectory():
		name, prefix, _ := c.bucketAndPrefix() // Check has parsed it
		a.buckets = append(a.buckets, allowedBucket{c.Endpoint, name, prefix})
	case !filepath.IsAbs(c.Directory()):
		return fmt.Errorf("the directory %q must be an absolute path", entry)
	default:
		a.directories = append(a.directories, c.Directory())
	}
	return nil
}

// Check returns an error unless the list allows c. It does no I/O, so it doesn't notice a symbolic link
// that leads out of an allowed directory.
func (a *Allowlist) Check(c Config) error {
	if a == nil {
		return nil
	}
	if err := c.Check(); err != nil {
		return err
	}
	if !c.IsDirectory() {
		return a.checkBucket(c)
	}
	if !slices.ContainsFunc(a.directories, func(dir string) bool { return isBelow(c.Directory(), dir) }) {
		return a.refuse("the directory " + c.Directory())
	}
	return nil
}

// CheckOnDisk is like [Allowlist.Check], but also follows the symbolic links in the path of a directory.
func (a *Allowlist) CheckOnDisk(c Config) error {
	if err := a.Check(c); err != nil || !c.IsDirectory() {
		return err
	}
	return a.checkLinks(c.Directory())
}

// shortHostPattern matches an origin whose host name has no dot.
var shortHostPattern = regexp.MustCompile(`//[^.\[]+$`)

func (a *Allowlist) checkBucket(c Config) error {
	name, prefix, _ := c.bucketAndPrefix() // the caller has checked c
	server := a.origin(c.Endpoint)
	allows := func(b allowedBucket) bool {
		return b.name == name && strings.HasPrefix(prefix, b.prefix) && server != "" &&
			a.origin(cmp.Or(b.endpoint, a.own.Endpoint)) == server
	}
	switch {
	case !slices.ContainsFunc(a.buckets, allows):
		return a.refuse(c.Location + " at " + cmp.Or(server, "the invalid endpoint of the environment"))
	case c.CAFile != "" && !isSamePath(c.CAFile, a.own.CAFile) && !isSamePath(c.CAFile, os.Getenv("AWS_CA_BUNDLE")):
		// Reject any other CA file: it would let another server impersonate the allowed endpoint.
		return wording.Errorf("the CA file %s is not allowed: it must be the member's own "+
			"{--backup-s3-ca-file} or AWS_CA_BUNDLE", c.CAFile)
	case c.Region != a.own.Region && (strings.Contains(c.Region, ".") || strings.HasPrefix(strings.ToLower(c.Region), "s3")):
		// The region becomes part of the host name of AWS's token service (STS). A region that contains a dot or starts
		// with "s3" could therefore send the member's web identity token to another host.
		return wording.Errorf("the region %s is not allowed: such a name must be the member's own "+
			"{--backup-s3-region}", c.Region)
	case c.PathStyle == BucketInHost && a.own.PathStyle != BucketInHost && shortHostPattern.MatchString(server) &&
		!strings.Contains(server, "//localhost:"):
		// A short host name may also be a top-level domain. With the bucket before it, it would name another host.
		return wording.Errorf("the bucket can't be put before the short host name of %s, "+
			"unless the member asks for that with {--backup-s3-path-style}", server)
	}
	return nil
}

// checkLinks returns an error if a symbolic link leads from path out of the allowed directories.
func (a *Allowlist) checkLinks(path string) error {
	if a == nil || slices.ContainsFunc(a.directories, func(dir string) bool { return isInside(path, dir) }) {
		return nil
	}
	return a.refuse("the directory " + resolveLinks(path) + ", to which a symbolic link leads,")
}

func (a *Allowlist) refuse(what string) error {
	return wording.Errorf("%s is not allowed by {--backup-allow} (%s)", what, strings.Join(a.entries, ", "))
}

func isSamePath(a, b string) bool {
	if b == "" {
		return false
	}
	b, err := filepath.Abs(b)
	return err == nil && a == b
}

var defaultPorts = map[string]string{"http": "80", "https": "443"}

// origin returns the scheme, host and port to which the requests for an endpoint go, or "" if it is invalid.
func (a *Allowlist) origin(endpoint string) string {
	u, err := parseEndpoint(cmp.Or(endpoint, a.endpoint, defaultEndpoint))
	if err != nil {
		return ""
	}
	port := cmp.Or(u.Port(), defaultPorts[u.Scheme])
	return u.Scheme + "://" + net.JoinHostPort(strings.ToLower(u.Hostname()), port)
}

// ownEndpoint returns the URL of the S3 server that this machine's environment or AWS profile names, or "".
func ownEndpoint() string {
	own, err := loadAWS(context.Background())
	if err != nil { // Open reports it. Until the profile is repaired, only the environment is known.
		return cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL"))
	}
	return own.endpoint
}
