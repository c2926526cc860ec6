package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/musterhq/muster/internal/address"
)

// Client sends requests to a member. If the member responds that a request has failed, the error
// is an [*Error]. After any other error, it is unknown whether a change was made.
type Client struct {
	Addr           string // the member's client address: host:port, or https://host:port
	User, Password string // sent with changes, and with reads that are refused without them

	// Do sends a request. Default: the method of [http.DefaultClient].
	Do func(*http.Request) (*http.Response, error)
}

// Get requests a path, which may have a query, and decodes the response.
func Get[Response any](ctx context.Context, c *Client, path string) (response Response, err error) {
	err = c.send(ctx, http.MethodGet, path, nil, &response)
	return response, err
}

// Post requests a change, and decodes the response. It sends body as JSON, unless body is nil.
func Post[Response any](ctx context.Context, c *Client, path string, body any) (response Response, err error) {
	var encoded []byte
	if body != nil {
		if encoded, err = json.Marshal(body); err != nil {
			return response, err
		}
	}
	err = c.send(ctx, http.MethodPost, path, encoded, &response)
	return response, err
}

// Post calls the function [Post] for a route that responds with a [Done].
func (c *Client) Post(ctx context.Context, path string, body any) (done Done, err error) {
	return Post[Done](ctx, c, path, body)
}

// send sends a request, and decodes the JSON response. If response is a func(io.Reader) error, it gets a snapshot.
func (c *Client) send(ctx context.Context, method, path string, body []byte, response any) error {
	const maxResponseBytes = 64 << 20
	req, err := http.NewRequestWithContext(ctx, method, address.URL(c.Addr)+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	// Send the user's credentials with changes, but not with reads, which rarely need them. The exception is /v1/why,
	// where the server shows more details to root.
	withUser := method != http.MethodGet || path == whyPath
	if c.User != "" && withUser {
		req.SetBasicAuth(c.User, c.Password)
	}
	do := c.Do
	if do == nil {
		do = http.DefaultClient.Do
	}
	resp, err := do(req.Clone(ctx))
	if err == nil && resp.StatusCode == http.StatusUnauthorized && c.User != "" && !withUser {
		_ = resp.Body.Close()                // the response is not needed
		req.SetBasicAuth(c.User, c.Password) // the program authenticates all requests
		resp, err = do(req)
	}
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	read, isFile := response.(func(io.Reader) error)
	if isFile && resp.StatusCode == http.StatusOK && resp.Header.Get("Content-Type") == snapshotType {
		return read(resp.Body)
	}
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		if err = json.Unmarshal(b, response); err == nil {
			return nil
		}
	} else if refused := new(Error); json.Unmarshal(b, refused) == nil && refused.Code != "" {
		return refused
	} else {
		err = fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(b[:min(len(b), 200)]))
	}
	if code, ok := denials[resp.StatusCode]; ok { // from a program's own authentication, or from a proxy
		return &Error{Code: code, Message: fmt.Sprintf("the server at %s has refused the request: %v", c.Addr, err), Outcome: DidNotHappen}
	}
	return fmt.Errorf("the server at %s is not the client port of a member, or runs a release that lacks this route: %w", c.Addr, err)
}

// denials maps the HTTP status of a refused caller to a value of Error.Code.
var denials = map[int]string{http.StatusUnauthorized: CodeUnauthenticated, http.StatusForbidden: CodePermissionDenied}

// query returns a query with one parameter, or "" if the value is empty.
func query(name, value string) string {
	if value == "" {
		return ""
	}
	return "?" + name + "=" + url.QueryEscape(value)
}
