package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/statemachine"
)

// asCounter is set where the test's own program is to be the counter.
const asCounter = "RUN_AS_COUNTER"

func TestMain(m *testing.M) {
	if os.Getenv(asCounter) != "" {
		main()
		return
	}
	m.Run()
}

// TestThreeCount does what the README says: three processes of this program
// form a cluster; each counts, and each then reads what all counted, also
// after one was killed and started again.
func TestThreeCount(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := testproc.Founders(t, 3, testproc.Config{Program: self})
	start := func(m *testproc.Member) {
		m.Env = []string{asCounter + "=1"}
		if err := m.Run("-dir", m.Dir, "-http", m.Client, "-peer", m.Peer, "-seeds", testproc.Seeds(c.Members)); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		start(m)
	}
	https := c.Endpoints()
	counted := 0
	for range 3 {
		for _, at := range https {
			counted++
			expect(ctx, t, c, http.MethodPost, at, fmt.Sprint(counted))
		}
	}
	for _, at := range https {
		expect(ctx, t, c, http.MethodGet, at, "9")
	}

	c.Members[1].Kill()
	start(c.Members[1])
	for _, at := range https {
		expect(ctx, t, c, http.MethodGet, at, "9")
	}
	for _, m := range c.Members {
		if err := errors.Join(m.Alive(), m.Stop(time.Minute)); err != nil || m.ExitCode() != 0 {
			t.Errorf("%s ended with %d when asked to stop: %v", m.Name, m.ExitCode(), err)
		}
	}
}

// expect repeats a request until its status is 200, and checks the body. A POST with an unknown outcome
// is not repeated, because it may have been counted.
func expect(ctx context.Context, t *testing.T, c *testproc.Cluster, method, at, want string) {
	t.Helper()
	err := testproc.AwaitEvery(ctx, 50*time.Millisecond, func() error {
		code, body, err := ask(ctx, method, "http://"+at+"/")
		switch {
		case err != nil:
			return err
		case code == http.StatusGatewayTimeout && method == http.MethodPost:
			t.Fatalf("%s at %s: %s", method, at, body)
		case code != http.StatusOK:
			return fmt.Errorf("status %d: %q", code, body)
		case body != want:
			t.Fatalf("%s at %s: %q, want %q", method, at, body, want)
		}
		return nil
	}, c.Processes()...)
	if err != nil {
		t.Fatalf("%s at %s: %v", method, at, err)
	}
}

func ask(ctx context.Context, method, url string) (int, string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, strings.TrimSpace(string(body)), err
}

// TestAnswers: the three answers are never blurred.
func TestAnswers(t *testing.T) {
	for _, c := range []struct {
		err  error
		code int
		text string
	}{
		{nil, 200, "7"},
		{fmt.Errorf("propose: %w", muster.ErrUnknownOutcome), 504, "the counter may or may not"},
		{fmt.Errorf("propose: %w", muster.ErrNotLeader), 503, "the request failed and changed nothing"},
	} {
		w := httptest.NewRecorder()
		respond(w, statemachine.Result(int64(7)), c.err)
		if w.Code != c.code || !strings.HasPrefix(w.Body.String(), c.text) {
			t.Errorf("%v: %d %q, want %d %q", c.err, w.Code, w.Body, c.code, c.text)
		}
	}
}

func TestSaveAndLoad(t *testing.T) {
	var a, b counter
	for range 3 {
		a.Apply(nil)
	}
	var image bytes.Buffer
	if err := a.Save(&image); err != nil {
		t.Fatal(err)
	}
	if err := b.Load(&image); err != nil || b.n.Load() != 3 {
		t.Errorf("loaded %d, %v; want 3", b.n.Load(), err)
	}
}
