package config

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/textfile"
)

// tokenPattern matches a cluster token or a witness token, even if it is truncated or mistyped.
var tokenPattern = regexp.MustCompile(`(?i)muster1-(?:witness-)?[a-z0-9]{24,}`)

// HideTokens redacts the cluster tokens in text. A token that was given in the wrong place, for example as a file name,
// would otherwise appear in the error message.
func HideTokens(text string) string { return tokenPattern.ReplaceAllString(text, "muster1-...") }

// ReadToken returns the cluster token in a file. It returns an error if the file holds anything else.
func ReadToken(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil && tokenPattern.MatchString(path) {
		return "", errors.New("this is a cluster token, not the name of a file; save it in a file, or set MUSTER_TOKEN")
	} else if errors.Is(err, fs.ErrPermission) {
		return "", fmt.Errorf("%w; run this as the file's owner, or give the file a group of this user and the mode 640", err)
	} else if err != nil {
		return "", err
	}
	defer f.Close()
	token, err := DecodeToken(f)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return token, nil
}

// TokenFileWarning returns a warning if all users of this machine may read the file at path, which holds token, and
// otherwise "". Access for a group is normal: that is how a service or a pod gets the file.
func TokenFileWarning(path, token string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o004 == 0 || runtime.GOOS == "windows" {
		return ""
	}
	kind, risk := "cluster", "is root of the cluster"
	if t, _ := muster.ParseToken(token); t.Witness.Addr != "" {
		kind, risk = "witness", "can pose as the witness"
	}
	return fmt.Sprintf("other users can read the %s token file %s (mode %04o), and whoever has the token %s; run `chmod o-rwx %[2]s`",
		kind, path, info.Mode().Perm(), risk)
}

// DecodeToken is like [ReadToken] for an open file.
func DecodeToken(r io.Reader) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, textfile.MaxSettings+1))
	if err != nil {
		return "", err
	}
	if len(b) > textfile.MaxSettings {
		return "", fmt.Errorf("it is longer than %d MiB, the limit for a token", textfile.MaxSettings>>20)
	}
	if b, err = textfile.Decode(b); err != nil {
		return "", err
	}
	if err := textfile.CheckUTF8(string(b)); err != nil {
		return "", err
	}
	return CheckToken(string(b))
}

// CheckToken validates a cluster token, and returns it without surrounding white space.
func CheckToken(token string) (string, error) {
	if _, err := muster.ParseToken(token); err != nil {
		if found := tokenPattern.FindAllString(token, 2); len(found) == 1 {
			if _, err := muster.ParseToken(found[0]); err == nil {
				return "", errors.New("there is other text around the cluster token, such as quotes, a comment or MUSTER_TOKEN=; remove it")
			}
		}
		return "", errors.New(strings.TrimPrefix(err.Error(), muster.ErrConfig.Error()+": "))
	}
	return strings.TrimSpace(token), nil
}
