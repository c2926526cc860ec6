package admin

import (
	"bufio"
	"cmp"
	"context"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/diagnose"
)

// snapshotType is the media type of a snapshot file.
const snapshotType = "application/octet-stream"

// snapshotStall is how long the download of a snapshot may make no progress. The member keeps the snapshot on disk
// during the download, even if it has taken a newer one.
const snapshotStall = 5 * time.Minute

// Snapshot requests the file that [Routes.Snapshot] serves, and passes it to read. The member waits for a quorum for
// the given time, or 7 s if that is 0. Snapshot doesn't verify the file; [muster.RestoreFrom] does.
func (c *Client) Snapshot(ctx context.Context, quorumWait time.Duration, read func(io.Reader) error) error {
	return c.send(ctx, http.MethodGet, "/v1/snapshot"+query("timeout", quorumWait.String()), nil, read)
}

// ForceSnapshot is like [Client.Snapshot], for the file of [muster.Node.ForceBackup].
func (c *Client) ForceSnapshot(ctx context.Context, read func(io.Reader) error) error {
	return c.send(ctx, http.MethodGet, "/v1/snapshot?allow_doubtful=true", nil, read)
}

// Snapshot returns a handler for the path /v1/snapshot, from which `muster snapshot save` downloads the file of
// [muster.Node.Backup]. It serves the callers that [Routes.Authorize] admits. No other handler of this package serves
// the state.
//
// The member waits for a quorum as long as the parameter "timeout" says, by default 7 s. The transfer may take any
// time, regardless of the WriteTimeout of the HTTP server. The response is aborted after an error, and if the client
// reads nothing for five minutes.
// With the parameter "allow_doubtful=true", the handler serves the file of [muster.Node.ForceBackup].
func (r *Routes) Snapshot(node *muster.Node) http.Handler {
	h, authorize := &Handler{node: node}, r.Authorize
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodGet {
			deny(w, "a snapshot can only be downloaded, with GET")
			return
		}
		if !authorized(w, req, authorize) {
			return
		}
		_ = http.NewResponseController(w).SetWriteDeadline(time.Time{}) // a wrapper of w may not support it
		// Backup writes to a pipe, because its last Write may outlast it, and w must not be used after this handler.
		pipe, out := io.Pipe()
		defer pipe.Close()
		go func() { out.CloseWithError(backUp(node, req, stallLimiter{out})) }()
		file := bufio.NewReader(pipe)
		if _, err := file.Peek(1); err != nil {
			code, response := h.errorResponse(err)
			response.Outcome = DidNotHappen
			adminapi.WriteJSON(w, code, response)
			return
		}
		w.Header().Set("Content-Type", snapshotType)
		w.Header().Set("Cache-Control", "no-store")
		if _, err := io.Copy(w, file); err != nil {
			panic(http.ErrAbortHandler) // otherwise a client such as curl would take the response for complete
		}
	})
}

// stallLimiter is a pipe that closes if a write takes longer than snapshotStall.
type stallLimiter struct{ pipe *io.PipeWriter }

// Write implements [io.Writer].
func (s stallLimiter) Write(b []byte) (n int, err error) {
	for chunk := range slices.Chunk(b, 32<<10) {
		stalled := time.AfterFunc(snapshotStall, func() { s.pipe.CloseWithError(os.ErrDeadlineExceeded) })
		written, err := s.pipe.Write(chunk)
		stalled.Stop()
		if n += written; err != nil {
			return n, err
		}
	}
	return n, nil
}

// backUp calls [muster.Node.Backup], but limits the wait for a quorum.
func backUp(node *muster.Node, req *http.Request, w io.Writer) error {
	if req.URL.Query().Get("allow_doubtful") == "true" {
		_, err := node.ForceBackup(req.Context(), w)
		return err
	}
	timeout, _ := time.ParseDuration(req.URL.Query().Get("timeout"))
	ctx, cancel := context.WithTimeout(req.Context(), cmp.Or(timeout, defaultTimeout))
	defer cancel()
	if _, doubt := diagnose.Doubt(node.Status(), node.Why()); len(doubt) == 0 { // otherwise Backup refuses at once
		if _, err := node.ReadIndex(ctx); err != nil {
			return err
		}
	}
	_, err := node.Backup(req.Context(), w)
	return err
}
