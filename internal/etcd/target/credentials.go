package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"github.com/musterhq/muster/internal/textfile"
)

// keys are the credentials with which requests are signed.
type keys struct {
	id, secret, token string
	origin            string // where they come from, for messages
}

// A keySource provides the current credentials.
type keySource struct {
	role *role // nil if the environment names no role
}

// newKeySource returns an error if there are no credentials. It sends no request.
func newKeySource(ctx context.Context, transport *http.Transport, region string) (*keySource, error) {
	role, err := findRole(transport, region)
	if err != nil {
		return nil, err
	}
	s := &keySource{role}
	_, _, err = s.static(ctx)
	return s, err
}

// get returns the credentials. It reads the file each time, so that a change takes effect at once.
func (s *keySource) get(ctx context.Context) (keys, error) {
	k, ok, err := s.static(ctx)
	if ok || err != nil {
		return k, err
	}
	return s.role.get(ctx)
}

// expire discards temporary credentials that the server has refused.
func (s *keySource) expire() {
	if s.role != nil {
		s.role.refused.Store(true)
	}
}

// static returns the keys from the environment or from the shared credentials file. It reports false
// if the role is to be used. The order is that of AWS's tools: variables, web identity, file, other roles.
func (s *keySource) static(ctx context.Context) (k keys, ok bool, err error) {
	k = keys{env("AWS_ACCESS_KEY_ID"), env("AWS_SECRET_ACCESS_KEY"), env("AWS_SESSION_TOKEN"), "the environment"}
	if k.id != "" || k.secret != "" {
		return k, true, k.check("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
	}
	if s.role != nil && s.role.webIdentity {
		return keys{}, false, nil
	}
	path, profile := env("AWS_SHARED_CREDENTIALS_FILE"), env("AWS_PROFILE")
	named := path != "" || profile != ""
	if home, err := os.UserHomeDir(); path == "" && err == nil {
		path = filepath.Join(home, ".aws", "credentials")
	}
	text, err := readText(ctx, cmp.Or(path, "~/.aws/credentials"))
	if err == nil {
		k, err = parseProfile(text, path, cmp.Or(profile, "default"))
	}
	absent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) || errors.Is(err, errNoProfile)
	switch {
	case err == nil:
		return k, true, nil
	case ctx.Err() != nil:
		return keys{}, false, context.Cause(ctx)
	case !absent || named:
		return keys{}, false, fmt.Errorf("read the S3 credentials: %s", err.Error()) // must not wrap fs.ErrNotExist
	case s.role != nil:
		return keys{}, false, nil
	}
	return keys{}, false, fmt.Errorf("no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, "+
		"or AWS_SHARED_CREDENTIALS_FILE, or AWS_EC2_METADATA_DISABLED=false for the role of an EC2 instance (%s)", err.Error())
}

// check returns an error if k can't be valid. The arguments name the two variables or fields, for the error.
func (k keys) check(idName, secretName string) error {
	invalid := func(r rune) bool { return r <= ' ' || r > '~' }
	switch {
	case k.id == "":
		return fmt.Errorf("%s has no %s", k.origin, idName)
	case k.secret == "":
		return fmt.Errorf("%s has no %s", k.origin, secretName)
	case strings.ContainsFunc(k.id, invalid):
		return fmt.Errorf("%s in %s contains a space, a line break or a character that is not ASCII", idName, k.origin)
	case strings.ContainsFunc(k.secret, unicode.IsControl):
		return fmt.Errorf("%s in %s contains a line break or another control character", secretName, k.origin)
	case strings.ContainsFunc(k.token, invalid):
		return fmt.Errorf("the session token in %s contains a space, a line break or a character that is not ASCII", k.origin)
	}
	return nil
}

var (
	errNoProfile   = errors.New("there is no such profile")
	commentPattern = regexp.MustCompile(`(^|\s)[#;].*`)
)

// parseProfile returns the keys of a profile in a shared credentials file. Its errors never quote
// the text.
func parseProfile(text, path, profile string) (keys, error) {
	k := keys{origin: fmt.Sprintf("profile [%s] of %s", profile, path)}
	var found, inside bool
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimFunc(commentPattern.ReplaceAllString(line, ""), isPadding)
		if strings.HasPrefix(line, "[") {
			section := strings.TrimSpace(strings.Trim(line, "[]"))
			inside = trim(strings.TrimPrefix(section, "profile ")) == profile
			found = found || inside
			continue
		}
		if !inside || line == "" {
			continue
		}
		at := strings.IndexAny(line, "=:")
		if at < 0 {
			return keys{}, fmt.Errorf("%s:%d: the line is not of the form name = value", path, i+1)
		}
		switch value := trim(line[at+1:]); strings.ToLower(trim(line[:at])) {
		case "aws_access_key_id":
			k.id = value
		case "aws_secret_access_key":
			k.secret = value
		case "aws_session_token":
			k.token = value
		}
	}
	if !found {
		return keys{}, fmt.Errorf("%s: %w", k.origin, errNoProfile)
	}
	return k, k.check("aws_access_key_id", "aws_secret_access_key")
}

// env returns the trimmed value of an environment variable.
func env(name string) string { return trim(os.Getenv(name)) }

// trim removes what editors, echo and files of variables leave around a value: spaces, line breaks,
// a byte order mark, and a pair of quotation marks.
func trim(s string) string {
	s = strings.TrimFunc(s, isPadding)
	if len(s) >= 2 && s[0] == s[len(s)-1] && (s[0] == '"' || s[0] == '\'') {
		return s[1 : len(s)-1]
	}
	return s
}

func isPadding(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' }

// readText reads a small text file in any usual encoding. It returns when ctx ends, even if the disk hangs.
func readText(ctx context.Context, path string) (string, error) {
	var text string
	err := newDisk(path).run(ctx, func(func() error) (err error) {
		text, err = textfile.ReadSettings(path)
		return err
	})
	if err != nil {
		return "", err
	}
	return text, nil
}
