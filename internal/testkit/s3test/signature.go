package s3test

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	dateHeader = "X-Amz-Date"
	hashHeader = "X-Amz-Content-Sha256"
	dateLayout = "20060102T150405Z"
)

// sign signs a request with the static credentials.
func sign(r *http.Request, body []byte) {
	const headers = "host;x-amz-content-sha256;x-amz-date"
	now := time.Now().UTC()
	r.Header.Set(dateHeader, now.Format(dateLayout))
	r.Header.Set(hashHeader, hash(body))
	scope := now.Format("20060102") + "/" + Region + "/s3/aws4_request"
	r.Header.Set("Authorization", fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%s",
		AccessKey, scope, headers, signature(r, SecretKey, scope, headers)))
}

// signature computes AWS Signature Version 4. headers has the names of the signed headers, with semicolons.
func signature(r *http.Request, secret, scope, headers string) string {
	lines := []string{r.Method, escapePath(r.URL.Path), escapeQuery(r.URL.Query())}
	for name := range strings.SplitSeq(headers, ";") {
		value := r.Header.Get(name)
		if name == "host" {
			value = r.Host
		}
		lines = append(lines, name+":"+value)
	}
	request := strings.Join(append(lines, "", headers, r.Header.Get(hashHeader)), "\n")
	text := strings.Join([]string{"AWS4-HMAC-SHA256", r.Header.Get(dateHeader), scope, hash([]byte(request))}, "\n")
	key := []byte("AWS4" + secret)
	for _, s := range append(strings.Split(scope, "/"), text) {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(s))
		key = mac.Sum(nil)
	}
	return hex.EncodeToString(key)
}

func hash(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

func escapeQuery(query url.Values) string { return strings.ReplaceAll(query.Encode(), "+", "%20") }

func escapePath(path string) string {
	return strings.NewReplacer("+", "%20", "%2F", "/").Replace(url.QueryEscape(path))
}
