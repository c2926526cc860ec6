package target

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/musterhq/muster/internal/testkit/s3test"
)

const keyLines = "aws_access_key_id = " + s3test.AccessKey + "\naws_secret_access_key = " + s3test.SecretKey + "\n"

// withoutKeys starts a server, and leaves the process without credentials. It returns the path of the
// default credentials file.
func withoutKeys(t *testing.T) (*s3test.Fake, string) {
	f, home := s3test.StartFake(t), t.TempDir()
	f.Setenv(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("HOME", home)
	t.Setenv("USERPROFILE", home)
	check(t, os.Mkdir(filepath.Join(home, ".aws"), 0o700))
	return f, filepath.Join(home, ".aws", "credentials")
}

func writeText(t *testing.T, path, text string) { check(t, os.WriteFile(path, []byte(text), 0o600)) }

func openError(t *testing.T) error {
	_, err := Open(t.Context(), Config{Location: bucketURL}, Options{})
	return err
}

func inUTF16(text string) string {
	b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text)))
	return string(b)
}

func TestKeysFromTheEnvironment(t *testing.T) {
	f, file := withoutKeys(t)
	wantError(t, openError(t), "no S3 credentials", "AWS_ACCESS_KEY_ID")
	writeText(t, file, "[default]\naws_access_key_id = not\naws_secret_access_key = used\n")
	t.Setenv("AWS_ACCESS_KEY_ID", s3test.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "two\nlines")
	wantError(t, listError(t, open(t, Config{Location: bucketURL})), "line break")
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3test.SecretKey+"\n")
	t.Setenv("AWS_SESSION_TOKEN", "token")
	f.Configure(s3test.Settings{SessionToken: "token"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

// The SDK would skip a profile that it can't read, and go on to the role of the container.
func TestCredentialsFileIsUsedOrRefused(t *testing.T) {
	_, file := withoutKeys(t)
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", startRoleServer(t).URL+"/role")
	const plain = "[default]\n" + keyLines
	for _, lineEnd := range []string{"\n", "\r\n", "\n\n", "\r\n \r\n\r\n"} {
		writeText(t, file, strings.ReplaceAll("\n"+plain, "\n", lineEnd))
		wantNames(t, open(t, Config{Location: bucketURL}), "")
	}
	b := open(t, Config{Location: bucketURL})
	for text, want := range map[string]string{
		"\ufeff" + plain:                      "byte order mark",
		"[other]\n\ufeff" + plain:             "byte order mark",
		inUTF16("\ufeff" + plain):             "UTF-16",
		inUTF16(plain):                        "UTF-16",
		strings.ReplaceAll(plain, "\n", "\r"): "CR alone",

		plain + "s3 =\r\n  addressing_style = path\r\n  endpoint_url = http://s3.example\r\n": "move the endpoint_url",
	} {
		writeText(t, file, text)
		wantError(t, openError(t), file, want)
		wantError(t, listError(t, b), file, want)
	}
}

func TestCredentialsFileIsReadAgain(t *testing.T) {
	f, _ := withoutKeys(t)
	file := filepath.Join(t.TempDir(), "keys")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_PROFILE", "backup")
	writeText(t, file, "[default]\n"+keyLines)
	wantError(t, openError(t), "profile, backup")
	writeText(t, file, "[backup]\n"+keyLines)
	b := open(t, Config{Location: bucketURL})
	wantNames(t, b, "")

	f.Configure(s3test.Settings{SecretKey: "rotated/+="})
	wantError(t, listError(t, b), "secret key from "+file)
	writeText(t, file, "[backup]\n"+strings.Replace(keyLines, s3test.SecretKey, "rotated/+=", 1))
	wantNames(t, b, "")

	check(t, os.Remove(file))
	_, err := read(t, b, "f", 0)
	wantError(t, err, "profile, backup")
}

// roleServer stands in for STS and for the metadata services, on loopback.
type roleServer struct {
	*httptest.Server
	issued    atomic.Int32 // the session token is this number
	throttled atomic.Int32 // the number of requests that are still to be refused
	session   atomic.Value // the last RoleSessionName
}

func startRoleServer(t *testing.T) *roleServer {
	s := &roleServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expires := time.Now().Add(time.Hour).Format(time.RFC3339)
		s.session.Store(r.PostFormValue("RoleSessionName"))
		switch token := r.PostFormValue("WebIdentityToken"); {
		case s.throttled.Add(-1) >= 0:
			w.WriteHeader(http.StatusBadRequest)
			io.WriteString(w, "<ErrorResponse><Error><Code>Throttling</Code><Message>Rate exceeded</Message></Error></ErrorResponse>")
		case r.PostFormValue("Action") == "AssumeRole" && r.PostFormValue("RoleArn") == "role" &&
			(strings.Contains(r.Header.Get("Authorization"), "Credential=source/") || r.Header.Get("X-Amz-Security-Token") != ""):
			fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult>
				<Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><Expiration>%s</Expiration>
				</Credentials></AssumeRoleResult></AssumeRoleResponse>`, s3test.AccessKey, s3test.SecretKey, expires)
		case token == "identity" && r.PostFormValue("RoleArn") == os.Getenv("AWS_ROLE_ARN"):
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
				<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>
				<SessionToken>%d</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
				</AssumeRoleWithWebIdentityResponse>`, s3test.AccessKey, s3test.SecretKey, s.issued.Add(1), expires)
		case r.Method == http.MethodPost:
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, "<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>invalid token %s</Message></Error></ErrorResponse>",
				token)
		case strings.HasSuffix(r.URL.Path, "/role"):
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Token": "%d", "Expiration": %q}`,
				s3test.AccessKey, s3test.SecretKey, s.issued.Add(1), expires)
		default:
			w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
			io.WriteString(w, "role")
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func TestWebIdentityIsRenewed(t *testing.T) {
	f, _ := withoutKeys(t)
	sts, file := startRoleServer(t), filepath.Join(t.TempDir(), "token")
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file)
	t.Setenv("AWS_ROLE_ARN", "role")
	b := open(t, Config{Location: bucketURL}).(*bucket)
	wantError(t, listError(t, b), file)
	writeText(t, file, "stale")
	wantError(t, listError(t, b), "invalid token ***")
	writeText(t, file, "identity")

	wantToken := func(token string) {
		t.Helper()
		f.Configure(s3test.Settings{SessionToken: token})
		wantNames(t, b, "")
	}
	wantToken("1")
	wantToken("1")
	wantToken("2") // the server says that the first has expired
}

// withWebIdentity starts a server and an STS, and gives the process a valid web identity and no other credentials.
func withWebIdentity(t *testing.T) *roleServer {
	f, _ := withoutKeys(t)
	f.Configure(s3test.Settings{SessionToken: "1"})
	sts, file := startRoleServer(t), filepath.Join(t.TempDir(), "token")
	writeText(t, file, "identity")
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", file)
	t.Setenv("AWS_ROLE_ARN", "role")
	return sts
}

func TestThrottledSTSIsAskedAgain(t *testing.T) {
	withWebIdentity(t).throttled.Store(maxAttempts - 1)
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

func TestThrottledSTSIsAnOutage(t *testing.T) {
	withWebIdentity(t).throttled.Store(maxAttempts + 1)
	var messages string
	_, err := Waiting(open(t, Config{Location: bucketURL}), func(m string) { messages += m }).ReadDir(t.Context(), "", "", 0)
	if err != nil || !strings.Contains(messages, "Rate exceeded") {
		t.Errorf("got %v, and the messages %q", err, messages)
	}
}

func TestRoleSessionName(t *testing.T) {
	sts := withWebIdentity(t)
	t.Setenv("AWS_ROLE_SESSION_NAME", "nightly")
	wantSession := func(want string) {
		t.Helper()
		_, err := open(t, Config{Location: bucketURL}).(*bucket).credentials(t.Context())
		if got := sts.session.Load(); err != nil || got != want {
			t.Errorf("got the session %q, %v; want %q", got, err, want)
		}
	}
	wantSession("nightly")

	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", "")
	file := filepath.Join(t.TempDir(), "config")
	t.Setenv("AWS_CONFIG_FILE", file)
	const role = "[profile s]\naws_access_key_id = source\naws_secret_access_key = s\n[default]\nrole_arn = role\nsource_profile = s\n"
	writeText(t, file, role)
	wantSession("nightly")
	writeText(t, file, role+"role_session_name = own")
	wantSession("own")
}

// MinIO serves STS and S3 at one address.
func TestWebIdentityAtTheCommonEndpoint(t *testing.T) {
	sts := withWebIdentity(t)
	t.Setenv("AWS_ENDPOINT_URL", sts.URL)
	t.Setenv("AWS_ENDPOINT_URL_STS", "")
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

func TestOrderOfSources(t *testing.T) {
	sts := withWebIdentity(t)
	file := filepath.Join(t.TempDir(), "config")
	writeText(t, file, "[default]\n"+keyLines)
	t.Setenv("AWS_CONFIG_FILE", file)
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", sts.URL+"/role")
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", sts.URL)
	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	for _, source := range [][]string{
		{"the environment", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"},
		{"WebIdentity", "AWS_WEB_IDENTITY_TOKEN_FILE"},
		{file, "AWS_CONFIG_FILE"},
		{"CredentialsEndpoint", "AWS_CONTAINER_CREDENTIALS_FULL_URI"},
		{"EC2Role"},
	} {
		k, err := open(t, Config{Location: bucketURL}).(*bucket).credentials(t.Context())
		if err != nil || !strings.HasPrefix(k.Source, source[0]) {
			t.Errorf("got keys from %s, %v; want those from %s", k.Source, err, source[0])
		}
		for _, name := range source[1:] {
			t.Setenv(name, "")
		}
	}
}

func TestProfileAsksForTheRoleOfTheInstance(t *testing.T) {
	_, write := withConfig(t)
	server := startRoleServer(t)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
	t.Setenv("AWS_ENDPOINT_URL_STS", server.URL)
	write("[default]\nrole_arn = role\ncredential_source = Ec2InstanceMetadata")
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

func TestMetadataIsUsedOnlyOnRequest(t *testing.T) {
	f, file := withoutKeys(t)
	writeText(t, file, "[default]\ndefaults_mode = auto")
	metadata := startRoleServer(t)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.URL)
	wantError(t, openError(t), "no S3 credentials")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	wantError(t, openError(t), "no S3 credentials")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
	writeText(t, file, "[default]\nrole_arn = role")
	wantError(t, openError(t), "no S3 credentials")
	writeText(t, file, "")
	if metadata.session.Load() != nil {
		t.Error("the metadata service got a request")
	}

	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	f.Configure(s3test.Settings{SessionToken: "1"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")

	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", metadata.URL+"/role")
	f.Configure(s3test.Settings{SessionToken: "2"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}
