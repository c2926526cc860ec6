package access

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/listener"
)

// posting sends the header of a request. The caller writes the body to the connection.
func posting(t *testing.T, l *listener.MemoryListener, path string, length int) net.Conn {
	t.Helper()
	c, err := l.Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", path, length); err != nil {
		t.Fatal(err)
	}
	return c
}

// answerOn reads a response, and reports whether the server closes the connection after it.
func answerOn(t *testing.T, c net.Conn) (code int, body string, closed bool) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(c)
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b), resp.Close
}

func TestBodyDeadline(t *testing.T) { synctest.Test(t, testBodyDeadline) }

func testBodyDeadline(t *testing.T) {
	const grace = 200 * time.Millisecond
	handlers := http.NewServeMux()
	read := func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		select { // the deadline for the body must not cancel the request after the body has arrived
		case <-time.After(3 * grace):
			fmt.Fprint(w, len(b))
		case <-r.Context().Done():
			http.Error(w, "taken for gone", http.StatusTeapot)
		}
	}
	handlers.HandleFunc("/read", read)
	handlers.HandleFunc("/v3/watch", read)
	handlers.HandleFunc("/wait", func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(30 * time.Second)
		read(w, r)
	})
	handlers.HandleFunc("/unread", func(http.ResponseWriter, *http.Request) {})
	handlers.HandleFunc("/v3/lease/keepalive", func(http.ResponseWriter, *http.Request) {})
	s := http.Server{Handler: &BodyDeadline{handlers, grace, 1000}}
	l := listener.ListenInMemory(64 << 10)
	ended := make(chan error)
	go func() { ended <- s.Serve(l) }()
	t.Cleanup(func() { s.Close(); <-ended })

	// trickle sends one byte at a time until the connection is closed.
	trickle := func(c net.Conn) {
		for {
			if _, err := c.Write([]byte("x")); err != nil {
				return
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	for path, want := range map[string]int{"/read": 400, "/unread": 200, "/v3/lease/keepalive": 200} {
		c := posting(t, l, path, 100_000)
		go trickle(c)
		code, body, closed := answerOn(t, c)
		if code != want || code == 400 && !strings.Contains(body, "too slowly") || !closed {
			t.Errorf("%s: %d %s, then closed: %v", path, code, body, closed)
		}
	}
	// The deadline ends with the body.
	c := posting(t, l, "/read", 2)
	if _, err := c.Write([]byte("xx")); err != nil {
		t.Fatal(err)
	}
	if code, body, _ := answerOn(t, c); code != 200 || body != "2" {
		t.Errorf("answered late: %d %s", code, body)
	}
	// A body may be large, and the network slow.
	c = posting(t, l, "/read", 2000)
	for range 10 { // 500 ms
		if _, err := c.Write(make([]byte, 200)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
	if code, body, _ := answerOn(t, c); code != 200 || body != "2000" {
		t.Errorf("slow, and large: %d %s", code, body)
	}
	// The time for which the server leaves a body unread doesn't count.
	c = posting(t, l, "/wait", 100_000)
	go c.Write(make([]byte, 100_000))
	if code, body, _ := answerOn(t, c); code != 200 || body != "100000" {
		t.Errorf("after the server has waited: %d %s", code, body)
	}
	// A stream of requests may pause.
	c = posting(t, l, "/v3/watch", 2)
	for range 2 {
		time.Sleep(2 * grace)
		if _, err := c.Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	if code, body, _ := answerOn(t, c); code != 200 || body != "2" {
		t.Errorf("a stream: %d %s", code, body)
	}
}
