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

	"github.com/aws/aws-sdk-go-v2/config"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/textfile"
)

// profileFiles are AWS's config file and its credentials file, which overrides the first.
type profileFiles [2]struct{ path, text string }

// readProfileFiles reads the files that the environment names. A file that is missing or belongs to another user has
// no text.
func readProfileFiles(ctx context.Context) (files profileFiles, err error) {
	home, _ := os.UserHomeDir()
	dir := filepath.Join(cmp.Or(home, "~"), ".aws")
	files[0].path = cmp.Or(env("AWS_CONFIG_FILE"), filepath.Join(dir, "config"))
	files[1].path = cmp.Or(env("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(dir, "credentials"))
	for i := range files {
		files[i].text, err = readText(ctx, files[i].path)
		if err != nil && !fsys.IsMissing(err) && !errors.Is(err, fs.ErrPermission) {
			return files, fmt.Errorf("read the settings for S3: %w", err)
		}
	}
	return files, nil
}

// load calls f with paths from which the SDK can read the files. The SDK would silently skip a section after a byte
// order mark, so a file that is not plain UTF-8 is replaced by a private copy until f returns.
func (files profileFiles) load(f func(paths []string) error) error {
	paths := []string{} // nil would select the SDK's defaults
	for _, file := range files {
		if file.text == "" {
			continue
		}
		if raw, _ := os.ReadFile(file.path); textfile.UnixLines(string(raw)) != file.text {
			plain, err := os.CreateTemp("", "muster-profile-")
			if err == nil {
				defer func() { _ = os.Remove(plain.Name()) }()
				_, err = plain.WriteString(file.text)
				err = cmp.Or(err, plain.Close())
			}
			if err != nil {
				return fmt.Errorf("save %s as UTF-8 without a byte order mark: can't convert it: %s", file.path, err.Error())
			}
			file.path = plain.Name()
		}
		paths = append(paths, file.path)
	}
	return f(paths)
}

// profile is the AWS profile that the environment selects. If there is none, the field Profile is empty.
type profile struct {
	config.SharedConfig
	files profileFiles
}

func profileName() string { return cmp.Or(env("AWS_PROFILE"), env("AWS_DEFAULT_PROFILE"), "default") }

func readProfile(ctx context.Context) (profile, error) {
	files, err := readProfileFiles(ctx)
	if err != nil {
		return profile{}, err
	}
	return files.profile(ctx)
}

func (files profileFiles) profile(ctx context.Context) (profile, error) {
	p := profile{files: files}
	err := files.load(func(paths []string) (err error) {
		p.SharedConfig, err = config.LoadSharedConfigProfile(ctx, profileName(), func(o *config.LoadSharedConfigOptions) {
			o.ConfigFiles, o.CredentialsFiles = paths, paths // either file may have [profile NAME] or [NAME]
		})
		return err
	})
	if missing, ok := errors.AsType[config.SharedConfigProfileNotExistError](err); ok && missing.Profile == profileName() {
		return p, nil
	}
	return p, err
}

var commentPattern = regexp.MustCompile(`(^|\s)[#;].*`)

// lookup returns a setting of a profile as it is written, or "". It is for the settings that the SDK doesn't report in
// full. A name such as s3.addressing_style stands for an indented line below "s3 =".
func (files profileFiles) lookup(profile, name string) (found string) {
	var section, parent string
	for line := range strings.Lines(commentPattern.ReplaceAllString(files[0].text+"\n"+files[1].text, "")) {
		key, value, _ := strings.Cut(line, "=")
		switch key = trim(key); {
		case strings.HasPrefix(key, "["):
			section, parent = trim(strings.TrimPrefix(strings.Trim(key, "[ ]"), "profile ")), ""
		case key != "" && trim(value) == "":
			parent = key + "."
		case key != "" && !unicode.IsSpace(rune(line[0])):
			parent = ""
		}
		if section == profile && strings.EqualFold(parent+key, name) {
			found = strings.TrimSpace(value)
		}
	}
	return found
}

// region returns the region that the environment or p names, or "".
func (p profile) region() string {
	return cmp.Or(env("AWS_REGION"), env("AWS_DEFAULT_REGION"), p.Region)
}

// endpoint returns the URL that the environment or p names for an AWS service, "s3" or "sts", or "".
func (p profile) endpoint(service string) string {
	return cmp.Or(env("AWS_ENDPOINT_URL_"+strings.ToUpper(service)), env("AWS_ENDPOINT_URL"),
		p.Services.ServiceValues[service]["endpoint_url"], trim(p.files.lookup(profileName(), service+".endpoint_url")), p.BaseEndpoint)
}

// env returns the trimmed value of an environment variable.
func env(name string) string { return trim(os.Getenv(name)) }

// trim strips the whitespace, byte order mark and enclosing quotes that editors, echo and env files add to a value.
func trim(s string) string {
	s = strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
	if len(s) >= 2 && s[0] == s[len(s)-1] && (s[0] == '"' || s[0] == '\'') {
		return s[1 : len(s)-1]
	}
	return s
}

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
