package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"unicode"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/textfile"
)

// profiles holds the sections of ~/.aws/config and ~/.aws/credentials by name.
type profiles map[string]profile

// A profile is a section of AWS's config and credentials files. The zero value is a missing section.
type profile struct {
	origin string            // for messages
	values map[string]string // nested names have the form s3.endpoint_url
	err    error             // a line is malformed
}

// profileName returns the name of the profile that the environment selects.
func profileName() string { return cmp.Or(env("AWS_PROFILE"), env("AWS_DEFAULT_PROFILE"), "default") }

// profileFiles returns the paths of AWS's config and credentials files. The second overrides the first.
func profileFiles() []string {
	home, _ := os.UserHomeDir()
	dir := filepath.Join(cmp.Or(home, "~"), ".aws")
	return []string{
		cmp.Or(env("AWS_CONFIG_FILE"), filepath.Join(dir, "config")),
		cmp.Or(env("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(dir, "credentials")),
	}
}

// readProfiles reads AWS's config and credentials files. It skips a file that is missing or belongs to another user.
func readProfiles(ctx context.Context) (profiles, error) {
	all := profiles{}
	for _, path := range profileFiles() {
		text, err := readText(ctx, path)
		if err != nil && !fsys.IsMissing(err) && !errors.Is(err, fs.ErrPermission) {
			return all, fmt.Errorf("read the settings for S3: %w", err)
		}
		all.parse(text, path)
	}
	return all, nil
}

var commentPattern = regexp.MustCompile(`(^|\s)[#;].*`)

// parse adds the sections of a file.
func (all profiles) parse(text, path string) {
	var section, parent string
	var parentIndent int
	for i, raw := range strings.Split(text, "\n") {
		line := strings.TrimFunc(commentPattern.ReplaceAllString(raw, ""), isPadding)
		indent := len(raw) - len(strings.TrimLeft(raw, " \t"))
		if line == "" {
			continue
		}
		if line[0] == '[' {
			section, parent = trim(strings.TrimPrefix(trim(strings.Trim(line, "[]")), "profile ")), ""
		}
		p := all[section]
		if p.origin = fmt.Sprintf("profile [%s] of %s", section, path); p.values == nil {
			p.values = map[string]string{}
		}
		switch at := strings.IndexAny(line, "=:"); {
		case line[0] == '[':
		case at < 0:
			p.err = fmt.Errorf("%s:%d: the line is not of the form name = value", path, i+1)
		case parent != "" && indent > parentIndent:
			p.values[parent+"."+strings.ToLower(trim(line[:at]))] = line[at+1:]
		case at == len(line)-1:
			parent, parentIndent = strings.ToLower(trim(line[:at])), indent
		default:
			p.values[strings.ToLower(trim(line[:at]))], parent = line[at+1:], ""
		}
		all[section] = p
	}
}

func (p profile) get(name string) string { return trim(p.values[name]) }

// selected returns the AWS profile that the environment selects.
func (all profiles) selected() profile { return all[profileName()] }

// region returns the region set in the environment or in the selected profile, or "".
func (all profiles) region() string {
	return cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"), all.selected().get("region"))
}

// endpoint returns the URL configured for an AWS service ("s3" or "sts") in the environment or selected profile, or "".
func (all profiles) endpoint(service string) string {
	p, nested := all.selected(), service+".endpoint_url"
	return cmp.Or(env("AWS_ENDPOINT_URL_"+strings.ToUpper(service)), env("AWS_ENDPOINT_URL"),
		all["services "+p.get("services")].get(nested), p.get(nested), p.get("endpoint_url"))
}

// env returns the trimmed value of an environment variable.
func env(name string) string { return trim(os.Getenv(name)) }

// trim strips the whitespace, byte order mark and enclosing quotes that editors, echo and env files add to a value.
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
