package target

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/s3test"
)

func exerciseOf(t *testing.T, target Target) ([]string, error) {
	check(t, put(t, target, "probe", []byte(TestContent)))
	return Exercise(t.Context(), target, "probe", time.Now().Add(time.Hour))
}

func TestExerciseFindsEachMissingOperation(t *testing.T) {
	for refused, want := range map[string]string{
		`GET .*probe$`:       "reading fails",
		`list-type`:          "listing fails",
		`POST .*uploads`:     "a large upload fails",
		`POST .*uploadId`:    "a large upload fails",
		`GET .*uploads`:      "listed or aborted] <nil>",
		`DELETE .*uploadId=`: "listed or aborted] <nil>",
	} {
		f, b := openFake(t)
		f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			if regexp.MustCompile(refused).MatchString(r.Method + " " + r.URL.String()) {
				s3test.Refuse(w, r, http.StatusNotImplemented, "NotImplemented")
			} else {
				next.ServeHTTP(w, r)
			}
		})
		if got := fmt.Sprint(exerciseOf(t, b)); !strings.Contains(got, want) {
			t.Errorf("without %s: got %s, want %s", refused, got, want)
		}
	}
}

// Object lock requires a checksum in each request with content.
func TestUploadsHaveChecksumsAndAskForEncryption(t *testing.T) {
	const header = "X-Amz-Server-Side-Encryption"
	f, _ := openFake(t)
	for _, c := range []Config{{SSE: "AES256"}, {SSE: "aws:kms", SSEKeyID: "alias/k"}} {
		confirmed := c.SSEKeyID != ""
		f.Intercept(func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			creates := (r.Method == http.MethodPut || r.Method == http.MethodPost) && !r.URL.Query().Has("uploadId")
			if creates && (r.Header.Get(header) != c.SSE || r.Header.Get(header+"-Aws-Kms-Key-Id") != c.SSEKeyID) ||
				r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "" {
				t.Errorf("%s %s has the header %v", r.Method, r.URL, r.Header)
			}
			if confirmed {
				w.Header().Set(header, c.SSE)
			}
			next.ServeHTTP(w, r)
		})
		c.Location = bucketURL
		if warnings, err := exerciseOf(t, open(t, c)); err != nil || (warnings == nil) != confirmed {
			t.Errorf("%s: got %q, %v", c.SSE, warnings, err)
		}
	}
}
