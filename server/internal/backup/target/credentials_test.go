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
	"testing/synctest"
	"time"
	"unicode/utf16"

	"github.com/minio/minio-go/v7/pkg/credentials"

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
	t.Setenv("AWS_ACCESS_KEY_ID", "\ufeff"+s3test.AccessKey+"\r\n")
	wantError(t, openError(t), "no AWS_SECRET_ACCESS_KEY")
	t.Setenv("AWS_SECRET_ACCESS_KEY", s3test.SecretKey+"\nmore")
	wantError(t, openError(t), "AWS_SECRET_ACCESS_KEY", "line break")
	t.Setenv("AWS_SECRET_ACCESS_KEY", ` "`+s3test.SecretKey+`" `)
	t.Setenv("AWS_SESSION_TOKEN", "token\n")
	f.Configure(s3test.Settings{SessionToken: "token"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

func TestCredentialsFileInAnyUsualForm(t *testing.T) {
	_, file := withoutKeys(t)
	const plain = "[default]\n" + keyLines
	for name, text := range map[string]string{
		"plain":            plain,
		"CRLF and BOM":     "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"),
		"UTF-16":           inUTF16("\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n")),
		"spaces":           "\n [ default ] \n" + strings.NewReplacer("\n", " \t\n\n  ", " = ", "\u00a0=").Replace(keyLines),
		"comments":         "# keys\n" + strings.ReplaceAll(plain, "\n", " ; note\n"),
		"quotes, no break": fmt.Sprintf("[default]\nAWS_ACCESS_KEY_ID=%q\nAWS_SECRET_ACCESS_KEY='%s'", s3test.AccessKey, s3test.SecretKey),
		"other profiles":   "[a]\nnonsense\n" + plain + "region = x\n[b]\naws_access_key_id = b\n",
	} {
		writeText(t, file, text)
		if err := listError(t, open(t, Config{Location: bucketURL})); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	for text, want := range map[string]string{
		inUTF16(plain):            "UTF-16",
		keyLines:                  "no profile [default]",
		"[default]\nregion = x\n": "has no aws_access_key_id",
		plain + s3test.SecretKey:  "credentials:4",
		strings.Replace(plain, "-access", " ", 1): "contains a space",
	} {
		writeText(t, file, text)
		wantError(t, openError(t), file, want)
	}
}

func TestCredentialsFileIsReadAgain(t *testing.T) {
	f, _ := withoutKeys(t)
	file := filepath.Join(t.TempDir(), "keys")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", file)
	t.Setenv("AWS_PROFILE", "backup")
	writeText(t, file, "[default]\n"+keyLines)
	wantError(t, openError(t), "no profile [backup]")
	writeText(t, file, "[profile backup]\n"+keyLines)
	b := open(t, Config{Location: bucketURL})
	wantNames(t, b, "")

	f.Configure(s3test.Settings{SecretKey: "rotated/+="})
	wantError(t, listError(t, b), "secret key from profile [backup] of "+file)
	writeText(t, file, "[backup]\n"+strings.Replace(keyLines, s3test.SecretKey, "rotated/+=", 1))
	wantNames(t, b, "")

	check(t, os.Remove(file))
	_, err := read(t, b, "f", 0)
	wantError(t, err, file)
}

// roleServer stands in for STS and for the metadata services, on loopback.
type roleServer struct {
	*httptest.Server
	issued atomic.Int32 // the session token is this number
}

func startRoleServer(t *testing.T) *roleServer {
	s := &roleServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expires := time.Now().Add(time.Hour).Format(time.RFC3339)
		switch token := r.PostFormValue("WebIdentityToken"); {
		case r.PostFormValue("Action") == "AssumeRole" && r.PostFormValue("RoleArn") == "role" &&
			strings.Contains(r.Header.Get("Authorization"), "Credential=source/"):
			fmt.Fprintf(w, `<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult>
				<Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey><Expiration>%s</Expiration>
				</Credentials></AssumeRoleResult></AssumeRoleResponse>`, s3test.AccessKey, s3test.SecretKey, expires)
		case token == "identity" && r.PostFormValue("RoleArn") == "role":
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
				<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId><SecretAccessKey>%s</SecretAccessKey>
				<SessionToken>%d</SessionToken><Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
				</AssumeRoleWithWebIdentityResponse>`, s3test.AccessKey, s3test.SecretKey, s.issued.Add(1), expires)
		case r.Method == http.MethodPost:
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, "<Error><Code>InvalidIdentityToken</Code><Message>invalid token %s</Message></Error>", token)
		case strings.HasSuffix(r.URL.Path, "/role"):
			fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": %q, "Token": "%d", "Expiration": %q}`,
				s3test.AccessKey, s3test.SecretKey, s.issued.Add(1), expires)
		default:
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
	wantError(t, listError(t, b), "web identity", file)
	writeText(t, file, "stale")
	wantError(t, listError(t, b), "invalid token ***")
	writeText(t, file, "identity\n")

	wantToken := func(token string) {
		t.Helper()
		f.Configure(s3test.Settings{SessionToken: token})
		wantNames(t, b, "")
	}
	wantToken("1")
	wantToken("1")
	wantToken("2") // the server says that the first has expired
}

func TestCredentialsAreRenewedEarlyAndKeptWhileValid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var failure error
		issued := 0
		cached := credentials.New(&renewing{fetch: func(*credentials.CredContext) (credentials.Value, error) {
			issued++
			return credentials.Value{AccessKeyID: fmt.Sprint(issued), SecretAccessKey: "s", Expiration: time.Now().Add(time.Hour)}, failure
		}})
		wantAfter := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			if v, err := cached.GetWithContext(nil); v.AccessKeyID != want {
				t.Errorf("got the key %q, %v; want %q", v.AccessKeyID, err, want)
			}
		}
		wantAfter(0, "1")
		wantAfter(30*time.Minute, "1")
		wantAfter(20*time.Minute, "2")
		failure = io.ErrClosedPipe
		wantAfter(55*time.Minute, "2")
		wantAfter(10*time.Minute, "")
	})
}

func TestMetadataIsUsedOnlyOnRequest(t *testing.T) {
	f, _ := withoutKeys(t)
	metadata := startRoleServer(t)
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.URL)
	wantError(t, openError(t), "no S3 credentials")
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	wantError(t, openError(t), "no S3 credentials")

	t.Setenv("AWS_EC2_METADATA_DISABLED", "false")
	f.Configure(s3test.Settings{SessionToken: "1"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")

	t.Setenv("AWS_EC2_METADATA_DISABLED", "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", metadata.URL+"/role")
	f.Configure(s3test.Settings{SessionToken: "2"})
	wantNames(t, open(t, Config{Location: bucketURL}), "")
}

// FuzzParseProfile: accepted keys come from the text, and are fit for a header.
func FuzzParseProfile(f *testing.F) {
	f.Add("[default]\n" + keyLines)
	f.Add("[ profile 'default' ] ; x\naws_session_token:\"\n[")
	f.Fuzz(func(t *testing.T, text string) {
		all := profiles{}
		all.parse(text, "file")
		k, err := new(keySource).fromProfile(all, "default", 0) // fetches nothing
		if err != nil || k.fetch != nil {
			return
		}
		for _, value := range []string{k.AccessKeyID, k.SecretAccessKey, k.SessionToken} {
			if !strings.Contains(text, value) || strings.ContainsAny(value, "\r\n\x00") || k.AccessKeyID == "" || k.SecretAccessKey == "" {
				t.Fatalf("got %+v", k)
			}
		}
	})
}
