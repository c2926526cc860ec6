// Package adminapi holds the parts of the operator API that package admin shares with muster's server and commands,
// and that applications don't need.
package adminapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/elements"
)

// A Func handles a request. Its result is sent as JSON, or its error as an admin.Error.
type Func func(ctx context.Context, r *http.Request) (any, error)

// MaxBodyBytes is how much of a request's body [ReadJSON] reads.
const MaxBodyBytes = 1 << 20

// ReadJSON decodes the body of a request into v. An empty body leaves v unchanged. A body with more than 4,096 entries
// in its lists is refused before it is decoded.
func ReadJSON(r *http.Request, v any) error {
	body, err := io.ReadAll(io.LimitReader(r.Body, MaxBodyBytes))
	if err := elements.CheckBody(body); err != nil {
		return fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(body)).Decode(v)
	}
	if err != nil && err != io.EOF {
		return fmt.Errorf("%w: the body must be a JSON object of at most 1 MiB: %w", muster.ErrConfig, err)
	}
	return nil
}

// WriteJSON responds with a status code, and with v as JSON.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(append(b, '\n')) // it fails when the client has disconnected
}
