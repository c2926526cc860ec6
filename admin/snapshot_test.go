package admin_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/testkit/bubble"
)

func TestOnlySnapshotServesTheState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, routes := attached(t, nil)
		r, node := routes["n1"], c.Member("n1").Node
		restore := func(file io.Reader) error {
			_, err := muster.RestoreFrom(t.TempDir(), muster.RestoreOptions{Name: "a"}, file)
			return err
		}
		if err := clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore); err != nil {
			t.Error(err)
		}
		for _, h := range []http.Handler{r.ReadOnly(node), r.ReadWrite(node)} {
			if err := clientOf(h).Snapshot(t.Context(), 0, restore); err == nil || !strings.Contains(err.Error(), "404") {
				t.Errorf("got %v, want an unknown route", err)
			}
		}
		c.Crash("n2", "n3")
		wantCode(t, clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore), admin.CodeNoLeader)
		c.Crash("n1")
		wantCode(t, clientOf(r.Snapshot(node)).Snapshot(t.Context(), 0, restore), admin.CodeStopped)
	})
}

// A client such as curl doesn't verify the file, so HTTP itself must report an incomplete one.
func TestSnapshotOutlastsWriteTimeoutAndIsAbortedAfterAnError(t *testing.T) {
	bubble.Loopback(t, func(t testing.TB) {
		c, routes := attached(t, nil)
		for range 8 { // more than the buffers of the connection hold
			if _, err := c.Member("n1").Propose(t.Context(), bytes.Repeat([]byte("x"), 1<<20)); err != nil {
				t.Fatal(err)
			}
		}
		l := bubble.Listen(t)
		web := &http.Server{Handler: routes["n1"].Snapshot(c.Member("n1").Node), WriteTimeout: time.Second}
		go web.Serve(l)
		defer web.Close()
		transport := &http.Transport{DisableKeepAlives: true, DialContext: address.Dialer(bubble.Network(t))}
		client := &admin.Client{Addr: l.Addr().String(), Do: transport.RoundTrip}
		for _, crash := range []bool{false, true} {
			err := client.Snapshot(t.Context(), 0, func(file io.Reader) error {
				if time.Sleep(time.Minute); crash {
					c.Crash("n1")
					time.Sleep(time.Second)
				}
				_, err := io.Copy(io.Discard, file)
				return err
			})
			if (err != nil) != crash {
				t.Errorf("crash: %t, error: %v", crash, err)
			}
		}
	})
}

// stalledResponse is the response to a client that reads nothing until resume is closed.
type stalledResponse struct {
	http.ResponseWriter
	resume chan struct{}
}

func (r stalledResponse) Write(b []byte) (int, error) {
	<-r.resume
	return len(b), nil
}

func TestStalledDownloadKeepsNoSnapshotOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, routes := attached(t, nil)
		node := c.Member("n1").Node
		// takeSnapshot returns the number of snapshots on disk after a new one was taken.
		takeSnapshot := func() int {
			_, proposeErr := node.Propose(t.Context(), bytes.Repeat([]byte("x"), 100<<10))
			_, backupErr := node.Backup(t.Context(), io.Discard)
			time.Sleep(time.Second)
			dirs, err := filepath.Glob(filepath.Join(c.Dir("n1"), "snapshot", "image-*"))
			if err = errors.Join(proposeErr, backupErr, err); err != nil {
				t.Fatal(err)
			}
			return len(dirs)
		}
		takeSnapshot()
		response, aborted := stalledResponse{httptest.NewRecorder(), make(chan struct{})}, make(chan any)
		go func() {
			defer func() { aborted <- recover() }()
			routes["n1"].Snapshot(node).ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/v1/snapshot", nil))
		}()
		if time.Sleep(4 * time.Minute); takeSnapshot() != 2 {
			t.Error("the download's snapshot is gone after four minutes")
		}
		if time.Sleep(time.Minute); takeSnapshot() != 1 {
			t.Error("the download's snapshot is still on disk after five minutes")
		}
		close(response.resume)
		if r := <-aborted; r != http.ErrAbortHandler {
			t.Errorf("the handler has ended with %v, want an aborted response", r)
		}
	})
}
