package server

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/textproto"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// openChunks sends a request over HTTP/1.1, and returns a function that reads the next chunk of the
// response, or nil at its end. The test fails unless each chunk is one line of JSON.
func openChunks(t testing.TB, addr string, secure *tls.Config, path, body string) (next func() []byte) {
	t.Helper()
	c, err := net.Dial("tcp", strings.TrimPrefix(addr, "https://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	if secure != nil {
		secure.ServerName = "127.0.0.1"
		c = tls.Client(c, secure)
	}
	fmt.Fprintf(c, "POST %s HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
	in := bufio.NewReader(c)
	status, _ := in.ReadString('\n')
	if header, err := textproto.NewReader(in).ReadMIMEHeader(); err != nil || header.Get("Transfer-Encoding") != "chunked" {
		t.Fatalf("%s: %s %v, %v", path, status, header, err)
	}
	return func() []byte {
		t.Helper()
		var size int
		if _, err := fmt.Fscanf(in, "%x\r\n", &size); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		if size == 0 {
			return nil
		}
		chunk := make([]byte, size+len("\r\n"))
		_, err := io.ReadFull(in, chunk)
		if chunk = chunk[:size]; err != nil || !json.Valid(chunk) || bytes.IndexByte(chunk, '\n') != size-1 {
			t.Fatalf("%s: a chunk of %d bytes is not one line of JSON: %.80q, %v", path, size, chunk, err)
		}
		return chunk
	}
}

// Clients such as etcd3gw decode each chunk of a stream by itself.
func TestEachResponseOfAStreamIsOneChunk(t *testing.T) {
	depth.Slow(t)
	ca := testcert.New(t, "ca")
	own := ca.Issue("server", -time.Hour, time.Hour)
	for _, secure := range []*tls.Config{nil, clientConfig(t, ca.File, nil)} {
		s, _ := single(t, func(c *Config) {
			c.Limits.RequestBytes = 4 << 20
			if secure != nil {
				c.TLS = TLS{CertFile: own.Cert, KeyFile: own.Key}
			}
		})
		open := func(path, body string) func() []byte { return openChunks(t, s.ClientAddr(), secure, path, body) }
		watch := open("/v3/watch", `{"create_request":{"key":"YS8x"}}`) // a/1
		watch()
		var observe func() []byte
		for _, size := range []int{1, 1400, 1600, 5000, 30 << 10, 40 << 10, 3 << 20} {
			value := make([]byte, size)
			rand.Read(value)
			if _, err := pb.NewKVClient(s.inProcess.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("a/1"), Value: value}); err != nil {
				t.Fatal(err)
			}
			if observe == nil {
				observe = open("/v3/election/observe", `{"name":"YQ=="}`)
			}
			want, _ := json.Marshal(value)
			if !bytes.Contains(watch(), want) || !bytes.Contains(observe(), want) {
				t.Errorf("a value of %d bytes is not in the response", size)
			}
		}
		if keepAlive := open("/v3/lease/keepalive", `{"ID":"7"}`); !bytes.Contains(keepAlive(), []byte(`"7"`)) {
			t.Error("the response does not name the lease")
		}
		size := 0
		for next := open("/v3/maintenance/snapshot", `{}`); ; {
			chunk := next()
			if size += len(chunk); chunk == nil {
				break
			}
		}
		if size < 3<<20 {
			t.Errorf("the snapshot has %d bytes", size)
		}
	}
}
