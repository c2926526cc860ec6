package testkube

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// Open sends a request to the API server as an administrator, and returns the response's body. The body of a
// PATCH is a strategic merge patch.
func (p *ControlPlane) Open(ctx context.Context, method, path, body string) (io.ReadCloser, error) {
	header := http.Header{"Authorization": {"Bearer " + p.token}, "Content-Type": {"application/json"}}
	if method == "PATCH" {
		header.Set("Content-Type", "application/strategic-merge-patch+json")
	}
	return Request(ctx, p.client, method, p.url+path, body, header)
}

// Call is like Open, but decodes the response into out, unless out is nil.
func (p *ControlPlane) Call(ctx context.Context, method, path, body string, out any) error {
	resp, err := p.Open(ctx, method, path, body)
	if err != nil {
		return err
	}
	return Decode(resp, out)
}

// Watch calls f for each object at path and for each change. It returns nil when ctx ends, and an error if the
// watch ends earlier.
func Watch[T any](ctx context.Context, p *ControlPlane, path string, f func(object T, deleted bool)) error {
	var body io.ReadCloser
	err := p.Await(ctx, func() (err error) { // the API server refuses watches until its cache is filled
		body, err = p.Open(ctx, "GET", path+"?watch=1&timeoutSeconds=604800", "")
		return err
	})
	if err == nil {
		defer body.Close()
	}
	for events := json.NewDecoder(body); err == nil; {
		var e struct {
			Type   string
			Object T
		}
		if err = events.Decode(&e); err == nil {
			f(e.Object, e.Type == "DELETED")
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("watch %s: %w", path, err)
}

// StatusError is the HTTP status code of a request that has failed.
type StatusError int

func (e StatusError) Error() string { return fmt.Sprintf("%d %s", int(e), http.StatusText(int(e))) }

// Request returns the body of a successful response, or an error.
func Request(ctx context.Context, c *http.Client, method, url, body string, header http.Header) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := c.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode >= 300 {
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return nil, fmt.Errorf("%s %s: %w: %s", method, url, StatusError(resp.StatusCode), text)
	}
	return resp.Body, nil
}

// Decode reads JSON from body into out, unless out is nil, and closes body.
func Decode(body io.ReadCloser, out any) error {
	defer body.Close()
	b, err := io.ReadAll(body)
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(b, out)
}
