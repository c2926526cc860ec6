// Package s3test runs S3 servers on loopback for tests: a fake one in the process, which can fail in
// many ways, and the real SeaweedFS and rclone. All have one bucket, and check static credentials.
package s3test

import (
	"bytes"
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"
)

// The bucket, region and credentials of every server.
const (
	Bucket    = "backups"
	Region    = "us-east-1"
	AccessKey = "s3test-access-key"
	SecretKey = "s3test-secret-key"
)

// WeedVariable is the environment variable that names SeaweedFS's program, weed.
const WeedVariable = "MUSTER_TEST_WEED"

// Server is an S3 server that runs until its test ends. Its methods fail the test on an error. Those that
// access objects send requests, so the server must be running.
type Server struct {
	Endpoint string // a URL

	t           testing.TB
	client      *http.Client
	start, stop func()
}

// Start starts SeaweedFS if [WeedVariable] is set, rclone if [RcloneVariable] is set, and otherwise a [Fake].
func Start(t testing.TB) *Server {
	t.Helper()
	if os.Getenv(WeedVariable) != "" {
		return StartWeed(t)
	}
	if os.Getenv(RcloneVariable) != "" {
		return StartRclone(t)
	}
	return StartFake(t).Server
}

// Stop stops the server and breaks its connections. It does nothing if the server is stopped.
func (s *Server) Stop() { s.stop() }

// Start starts a stopped server at the same address with the same objects, and waits until it is ready.
func (s *Server) Start() { s.start() }

// Env returns the environment variables that point a process at this server. They also clear other AWS credential
// settings, so that the developer's environment can't affect the test. Requests for STS and for the metadata service of
// EC2 go to this server too, so that no test reaches the real ones.
func (s *Server) Env() []string {
	env := []string{"AWS_ACCESS_KEY_ID=" + AccessKey, "AWS_SECRET_ACCESS_KEY=" + SecretKey, "AWS_ENDPOINT_URL_S3=" + s.Endpoint}
	env = append(env, "AWS_CONFIG_FILE="+os.DevNull, "AWS_ENDPOINT_URL_STS="+s.Endpoint, "AWS_EC2_METADATA_SERVICE_ENDPOINT="+s.Endpoint)
	for name := range strings.FieldsSeq(`SESSION_TOKEN PROFILE DEFAULT_PROFILE SHARED_CREDENTIALS_FILE REGION DEFAULT_REGION
		CA_BUNDLE ENDPOINT_URL WEB_IDENTITY_TOKEN_FILE ROLE_ARN ROLE_SESSION_NAME EC2_METADATA_DISABLED ACCESS_KEY SECRET_KEY
		CONTAINER_CREDENTIALS_RELATIVE_URI CONTAINER_CREDENTIALS_FULL_URI
		CONTAINER_AUTHORIZATION_TOKEN CONTAINER_AUTHORIZATION_TOKEN_FILE`) {
		env = append(env, "AWS_"+name+"=")
	}
	return env
}

// Setenv sets the variables of [Server.Env] in this process until t ends. t must not be parallel.
func (s *Server) Setenv(t testing.TB) {
	for _, variable := range s.Env() {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
}

// Keys returns the keys of the objects that begin with prefix.
func (s *Server) Keys(prefix string) []string {
	s.t.Helper()
	var keys []string
	for query := (url.Values{"list-type": {"2"}, "prefix": {prefix}}); ; {
		var page objectPage
		s.check(xml.Unmarshal(s.must(http.MethodGet, "", query, nil), &page))
		for _, o := range page.Contents {
			keys = append(keys, o.Key)
		}
		if !page.IsTruncated {
			return keys
		}
		query.Set("continuation-token", page.NextContinuationToken)
	}
}

// Read returns the content of an object.
func (s *Server) Read(key string) []byte {
	s.t.Helper()
	return s.must(http.MethodGet, key, nil, nil)
}

// Write creates or replaces an object.
func (s *Server) Write(key string, data []byte) {
	s.t.Helper()
	s.must(http.MethodPut, key, nil, data)
}

// Damage flips a bit in the middle of an object. The object gets a new ETag; see also [Fake.Rot].
func (s *Server) Damage(key string) {
	s.t.Helper()
	data := s.Read(key)
	data[len(data)/2] ^= 1
	s.Write(key, data)
}

// Remove removes an object.
func (s *Server) Remove(key string) {
	s.t.Helper()
	s.must(http.MethodDelete, key, nil, nil)
}

// BeginUpload sends one part of a multipart upload and leaves it incomplete, as a killed client does.
func (s *Server) BeginUpload(key string) {
	s.t.Helper()
	var upload struct {
		ID string `xml:"UploadId"`
	}
	s.check(xml.Unmarshal(s.must(http.MethodPost, key, url.Values{"uploads": {""}}, nil), &upload))
	s.must(http.MethodPut, key, url.Values{"uploadId": {upload.ID}, "partNumber": {"1"}}, []byte("part"))
}

// Uploads returns the keys of the incomplete multipart uploads.
func (s *Server) Uploads() []string {
	s.t.Helper()
	var keys []string
	for query := (url.Values{"uploads": {""}}); ; {
		var page uploadPage
		s.check(xml.Unmarshal(s.must(http.MethodGet, "", query, nil), &page))
		for _, u := range page.Upload {
			keys = append(keys, u.Key)
		}
		if !page.IsTruncated {
			return keys
		}
		query.Set("key-marker", page.NextKeyMarker)
		query.Set("upload-id-marker", page.NextUploadIDMarker)
	}
}

func (s *Server) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("S3 server: %v", err)
	}
}

func (s *Server) must(method, key string, query url.Values, body []byte) []byte {
	s.t.Helper()
	response, err := s.send(method, key, query, body)
	s.check(err)
	return response
}

// send sends a signed request for an object, or for the bucket if key is empty.
func (s *Server) send(method, key string, query url.Values, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	address := s.Endpoint + "/" + Bucket
	if key != "" {
		address += "/" + escapePath(key)
	}
	req, err := http.NewRequestWithContext(ctx, method, address+"?"+escapeQuery(query), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", ownAgent)
	sign(req, body)
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	response, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s: %s", method, address, resp.Status, response)
	}
	return response, err
}

// ownAgent is the User-Agent of this package's own requests, into which a [Fake] injects no faults.
const ownAgent = "s3test"
