package target

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Config says where a backup target is. It holds no secrets, because it is replicated in the Raft log.
type Config struct {
	Location  string    `json:"to"`                      // a directory, or s3://bucket/prefix
	Endpoint  string    `json:"s3_endpoint,omitempty"`   // URL of the server; default: the environment, or AWS
	Region    string    `json:"s3_region,omitempty"`     // default: the environment, or what the server says
	PathStyle PathStyle `json:"s3_path_style,omitempty"` // default: the profile's, or by the server
	CAFile    string    `json:"s3_ca_file,omitempty"`    // certificates of a private authority, in PEM
	SSE       string    `json:"s3_sse,omitempty"`        // server-side encryption: AES256 or aws:kms; default: the bucket's
	SSEKeyID  string    `json:"s3_sse_key_id,omitempty"` // the key for aws:kms; default: the account's
}

// PathStyle says where the URL of a request names the bucket. In JSON it is true, false or absent. Releases up to 0.6.0
// never stored false.
type PathStyle int8

const (
	// BucketInPath is the path style: https://host/bucket/key.
	BucketInPath PathStyle = 1 + iota
	// BucketInHost is the virtual-hosted style: https://bucket.host/key. The path style is still used if the host is an
	// IP address, or if the bucket's name is no valid host name. With HTTPS, that includes a name with a dot, which no
	// wildcard certificate covers.
	BucketInHost
)

// PathStyleOf returns the style for an explicit value of the setting s3-path-style.
func PathStyleOf(inPath bool) PathStyle {
	if inPath {
		return BucketInPath
	}
	return BucketInHost
}

// MarshalJSON implements [json.Marshaler].
func (s PathStyle) MarshalJSON() ([]byte, error) { return json.Marshal(s == BucketInPath) }

// UnmarshalJSON implements [json.Unmarshaler].
func (s *PathStyle) UnmarshalJSON(data []byte) error {
	var inPath *bool
	err := json.Unmarshal(data, &inPath)
	if err == nil && inPath != nil {
		*s = PathStyleOf(*inPath)
	}
	return err
}

var (
	// schemePattern matches a URL scheme, and the typos s3// and s3;//. A single letter is a Windows drive, not a
	// scheme.
	schemePattern = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]+):|^([sS]3);?//`)
	bucketPattern = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{1,61}[A-Za-z0-9]$`)
	})
	regionPattern = regexp.MustCompile(`^[A-Za-z0-9._-]*$`)
)

// maxPrefix is the maximum length of the key prefix in an s3:// location. S3 allows 1024 bytes for a key, and the rest
// is needed for the names of backup files.
const maxPrefix = 700

const useEnvironment = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment of each member instead"

// scheme returns the scheme of the location in lower case, or "" for a plain path.
func (c Config) scheme() string {
	m := schemePattern.FindStringSubmatch(c.Location)
	if m == nil {
		return ""
	}
	return strings.ToLower(m[1] + m[2])
}

// IsDirectory reports whether the target is a directory.
func (c Config) IsDirectory() bool { return c.scheme() == "" || c.scheme() == "file" }

// IsVirtualHosted reports whether the target is a bucket, and c asks for its name in the host name.
func (c Config) IsVirtualHosted() bool { return c.PathStyle == BucketInHost && !c.IsDirectory() }

// Directory returns the target's directory path, whether given as a path or as a file:// URL. It returns "" if the
// location is not a valid directory.
func (c Config) Directory() string {
	if c.Location == "" || !c.IsDirectory() {
		return ""
	}
	if c.scheme() == "" {
		return filepath.Clean(c.Location)
	}
	u, err := url.Parse(c.Location)
	if err != nil || u.Path == "" || u.User != nil || u.Host != "" && u.Host != "localhost" ||
		strings.ContainsAny(c.Location, "?#") {
		return ""
	}
	if filepath.VolumeName(u.Path[1:]) != "" {
		return filepath.Clean(u.Path[1:]) // file:///C:/backups
	}
	return filepath.Clean(u.Path)
}

// Check returns an error if c is invalid. It does no I/O. The error never repeats credentials that
// c contains by mistake.
func (c Config) Check() error {
	switch {
	case c.Location == "":
		return errors.New("the target is empty: give a directory or s3://bucket/prefix")
	case !utf8.ValidString(c.Location) || strings.ContainsFunc(c.Location, unicode.IsControl):
		return errors.New("the target contains a control character, or is not UTF-8")
	case strings.TrimSpace(c.Location) != c.Location:
		return errors.New("the target begins or ends with a space")
	case c.IsDirectory():
		return c.checkDirectory()
	}
	if _, _, err := c.bucketAndPrefix(); err != nil {
		return err
	}
	if !regionPattern.MatchString(c.Region) {
		return errors.New("the S3 region must be a name such as eu-central-1")
	}
	if err := c.checkEncryption(); err != nil {
		return err
	}
	if c.Endpoint == "" {
		return nil
	}
	_, err := parseEndpoint(c.Endpoint)
	return err
}

func (c Config) checkEncryption() error {
	switch {
	case c.SSE != "" && c.SSE != "AES256" && c.SSE != "aws:kms":
		return errors.New("the server-side encryption must be AES256 or aws:kms")
	case c.SSEKeyID != "" && c.SSE != "aws:kms":
		return errors.New("a key ID requires the server-side encryption aws:kms")
	case len(c.SSEKeyID) > 2048 || !isWord(c.SSEKeyID):
		return errors.New("the key for server-side encryption must be the ID, alias or ARN of a KMS key")
	}
	return nil
}

// isWord reports whether s has only printable ASCII characters other than the space.
func isWord(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}

func (c Config) checkDirectory() error {
	switch {
	case c.Directory() == "":
		return errors.New("the target is not a valid file URL: write file:///path with three slashes, or only the path")
	case strings.Contains(c.Location, "://") && c.scheme() == "":
		return errors.New("the target is neither a directory nor s3://bucket/prefix")
	case c.Location == "~" || strings.HasPrefix(c.Location, "~/"):
		return fmt.Errorf("the target %s begins with ~, which only a shell expands: give the full path", c.Location)
	case c != Config{Location: c.Location} && c != Config{Location: c.Location, PathStyle: BucketInHost}:
		return fmt.Errorf("the target %s is a directory, but has settings for S3: write a bucket as s3://bucket/prefix",
			c.Directory())
	}
	return nil
}

// bucketAndPrefix splits an s3:// location. The prefix is empty or ends with a slash. As in the AWS
// CLI, it is taken literally, without decoding of percent signs.
func (c Config) bucketAndPrefix() (bucket, prefix string, err error) {
	switch scheme := c.scheme(); {
	case scheme == "http" || scheme == "https":
		return "", "", errors.New("the target must be s3://bucket/prefix; give the URL of the server as the S3 endpoint")
	case scheme != "s3" && strings.HasPrefix(c.Location[len(scheme):], "://"):
		return "", "", fmt.Errorf("%s:// is not supported: the target must be a directory or s3://bucket/prefix, "+
			"with an S3 endpoint for a store other than AWS", scheme)
	case scheme != "s3":
		return "", "", errors.New("the target must be a directory or s3://bucket/prefix; " +
			"write ./ before a directory that has a colon in its name")
	case !strings.HasPrefix(c.Location[len(scheme):], "://"):
		return "", "", errors.New("an S3 target begins with s3://, as in s3://bucket/prefix")
	}
	rest := c.Location[len("s3://"):]
	bucket, prefix, _ = strings.Cut(rest, "/")
	_, query, _ := strings.Cut(rest, "?")
	switch {
	// Reject credentials in the URL. A secret key can contain slashes, so the @ may be in the prefix.
	case strings.Contains(bucket, "@") || strings.Contains(bucket, ":") && strings.Contains(prefix, "@"):
		return "", "", errors.New("the target must not contain credentials: " + useEnvironment)
	case strings.Contains(query, "="):
		return "", "", errors.New("the target must not contain parameters or credentials: " +
			"the endpoint and the region are settings of their own; for credentials, " + useEnvironment)
	case strings.Contains(bucket, ":"):
		return "", "", errors.New("s3:// is followed by the bucket; give the address of the server as the S3 endpoint")
	case !bucketPattern().MatchString(bucket) || strings.Contains(bucket, ".."):
		return "", "", errors.New("s3:// must be followed by the name of a bucket: 3 to 63 letters, digits, dots and hyphens")
	case len(prefix) > maxPrefix:
		return "", "", fmt.Errorf("the prefix of the target is longer than %d bytes", maxPrefix)
	}
	var clean strings.Builder
	for element := range strings.SplitSeq(prefix, "/") {
		if element == "." || element == ".." {
			return "", "", errors.New(`the prefix of the target must not contain "." or ".." between slashes`)
		}
		if element != "" {
			clean.WriteString(element + "/")
		}
	}
	return bucket, clean.String(), nil
}

// parseEndpoint parses the address of an S3 server. The default scheme is https.
func parseEndpoint(endpoint string) (*url.URL, error) {
	if strings.ContainsAny(endpoint, "@?") {
		return nil, errors.New("the S3 endpoint must not contain credentials or parameters: " + useEnvironment)
	}
	if endpoint = strings.TrimSpace(endpoint); !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Fragment != "" ||
		strings.HasSuffix(u.Host, ":") {
		return nil, errors.New("the S3 endpoint must be host, host:port, or such an address after http:// or https://")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); u.Port() != "" && (err != nil || port == 0) {
		return nil, errors.New("the port of the S3 endpoint must be between 1 and 65535")
	}
	if strings.Trim(u.Path, "/") != "" {
		return nil, errors.New("the S3 endpoint must not have a path: the bucket belongs in the target, s3://bucket/prefix")
	}
	return &url.URL{Scheme: u.Scheme, Host: u.Host}, nil
}
