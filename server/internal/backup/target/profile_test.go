package target

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/s3test"
)

// withConfig is like withoutKeys, but returns a function that writes ~/.aws/config with CRLF and empty lines.
func withConfig(t *testing.T) (*s3test.Fake, func(text string)) {
	f, file := withoutKeys(t)
	t.Setenv("AWS_CONFIG_FILE", "")
	writeText(t, file, "[source]\naws_access_key_id = source\naws_secret_access_key = s\n")
	return f, func(text string) {
		writeText(t, filepath.Join(filepath.Dir(file), "config"), strings.ReplaceAll(text, "\n", "\r\n\r\n"))
	}
}

func TestProfileNamesTheServer(t *testing.T) {
	f, write := withConfig(t)
	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	t.Setenv("AWS_PROFILE", "p")
	for _, text := range []string{
		"s3 =\n  region = nested\nendpoint_url = URL",
		"endpoint_url = wrong\nservices = own\n[services own]\ns3 =\n  endpoint_url = URL\nsts =\n  endpoint_url = wrong",
	} {
		write("[default]\nregion = wrong\n[profile p]\nregion = eu-north-1\n" + keyLines + strings.Replace(text, "URL", f.Endpoint, 1))
		if b := open(t, Config{Location: bucketURL}).(*bucket); b.endpoint.String() != f.Endpoint || b.region.Load() != "eu-north-1" {
			t.Errorf("%q: got %v in %v", text, b.endpoint, b.region.Load())
		}
	}

	allowed, err := ParseAllowlist([]string{bucketURL}, Config{})
	check(t, err)
	check(t, allowed.Check(Config{Location: bucketURL, Endpoint: f.Endpoint}))
	write("[profile p]\nendpoint_url = " + s3test.StartFake(t).Endpoint + "\n" + keyLines)
	_, err = Open(t.Context(), Config{Location: bucketURL}, Options{Allowed: allowed})
	wantError(t, err, "not allowed")
}

func TestProfileNamesTheAddressingStyle(t *testing.T) {
	_, write := withConfig(t)
	write("[default]\n" + keyLines + "s3 =\n  addressing_style = virtual # note\n[profile other]\ns3 =\n  addressing_style = path")
	c := Config{Location: bucketURL, Endpoint: "s3.example"}
	wantError(t, dialError(t, c), "dialled backups.s3.example")
	c.PathStyle = BucketInPath
	wantError(t, dialError(t, c), "dialled s3.example")
	write("[default]\n" + keyLines + "[profile other]\ns3 =\n  addressing_style = virtual")
	c.PathStyle = 0
	wantError(t, dialError(t, c), "dialled s3.example")
}

func TestProfileNamesARole(t *testing.T) {
	_, write := withConfig(t)
	sts := startRoleServer(t)
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", sts.URL)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false") // a broken role must not fall back on the instance
	const role = "[default]\nrole_arn = role\n"
	write(role + "source_profile = source")
	wantNames(t, open(t, Config{Location: bucketURL}), "")
	for text, want := range map[string]string{
		"credential_source = EcsContainer": "AWS_CONTAINER_CREDENTIALS_FULL_URI",
		"source_profile = default":         "profile default",
		"source_profile = gone":            "profile gone",
		"mfa_serial = 1":                   "MFA",
	} {
		write(role + text)
		wantError(t, openError(t), want)
	}
}

func TestCredentialProcessRunsOnce(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("needs a shell")
	}
	_, write := withConfig(t)
	script := filepath.Join(t.TempDir(), "print keys")
	writeText(t, script, fmt.Sprintf(`echo '{"Version": 1, "AccessKeyId": %q, "SecretAccessKey": %q}'`, s3test.AccessKey, s3test.SecretKey))
	write(fmt.Sprintf("[default]\ncredential_process = sh '%s'", script))
	b := open(t, Config{Location: bucketURL})
	wantNames(t, b, "")
	check(t, os.Remove(script))
	wantNames(t, b, "")
	wantError(t, listError(t, open(t, Config{Location: bucketURL})), "credential_process", "exit status")
	writeText(t, script, "echo "+s3test.SecretKey)
	wantError(t, listError(t, open(t, Config{Location: bucketURL})), "not valid JSON")
}

func TestBrokenProfileDoesNotAllowAWS(t *testing.T) {
	f, write := withConfig(t)
	write("\ufeff[default]")
	allowed, err := ParseAllowlist([]string{bucketURL}, Config{})
	check(t, err)
	check(t, allowed.Check(Config{Location: bucketURL, Endpoint: f.Endpoint}))
	wantError(t, allowed.Check(Config{Location: bucketURL, Endpoint: "s3.amazonaws.com"}), "not allowed")

	t.Setenv("AWS_ENDPOINT_URL_S3", "")
	allowed, err = ParseAllowlist([]string{bucketURL}, Config{})
	check(t, err)
	write("[default]\nendpoint_url = " + f.Endpoint + "\n" + keyLines)
	_, err = Open(t.Context(), Config{Location: bucketURL, Endpoint: "s3.amazonaws.com"}, Options{Allowed: allowed}) // sends no request
	wantError(t, err, "not allowed")
}
