package process

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// tap forwards connections, and searches their traffic for a text.
type tap struct {
	text  []byte
	bytes atomic.Int64
	found atomic.Bool
}

// forward returns an address whose connections the tap forwards to the given address.
func (p *tap) forward(t *testing.T, to string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	pipe := func(dst, src net.Conn) {
		defer dst.Close()
		io.Copy(io.MultiWriter(p, dst), src)
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", to)
			if err != nil {
				in.Close()
				continue
			}
			go pipe(in, out)
			go pipe(out, in)
		}
	}()
	return l.Addr().String()
}

func (p *tap) Write(b []byte) (int, error) {
	p.bytes.Add(int64(len(b)))
	if bytes.Contains(b, p.text) {
		p.found.Store(true)
	}
	return len(b), nil
}

// TestOneTokenUnderLoad runs three processes that have nothing but a token. While clients write,
// certificates expire several times, and the authority is replaced with the leader killed midway.
// At full depth, certificates last a minute and the load ten minutes.
func TestOneTokenUnderLoad(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ttl, duration := depth.Pick(10*time.Second, time.Minute), depth.Pick(12*time.Second, 10*time.Minute)
	dir, traffic := t.TempDir(), &tap{text: []byte("confidential")}
	token, _ := muster(t, "token", "new")
	tokenFile := filepath.Join(dir, "token")
	if err := os.WriteFile(tokenFile, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	ms := founders(t, 3)
	var seeds []string
	for _, m := range ms {
		seeds = append(seeds, traffic.forward(t, m.Peer))
	}
	for i, m := range ms {
		m.Flags = []string{"--seeds", strings.Join(seeds, ","), "--peer-advertise", seeds[i], "--token-file", tokenFile, "--cert-ttl", ttl.String()}
		m.start("--log-level", "debug")
	}
	admin := func(m *member, args ...string) (out string) {
		t.Helper()
		eventually(t, fmt.Sprint(args, " succeeds at ", m.Name), func() bool {
			var code int
			out, code = muster(t, append(args, "--endpoint", m.Client, "--token-file", tokenFile)...)
			return code == 0
		})
		return out
	}
	newClientConfig := func(m *member, user string) *tls.Config {
		admin(m, "cert", "client", user, "--dir", dir)
		name := filepath.Join(dir, user)
		cert, err := tls.LoadX509KeyPair(name+".crt", name+".key")
		authority, _ := os.ReadFile(name + "-ca.crt")
		config := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool()}
		if err != nil || !config.RootCAs.AppendCertsFromPEM(authority) {
			t.Fatalf("the files of %s: %v", user, err)
		}
		return config
	}
	var config atomic.Pointer[tls.Config]
	config.Store(newClientConfig(ms[0], "alice"))
	for _, m := range ms {
		admin(m, "cert", "ca")
	}

	stranger := newMember(t, "n4", "--join-only", "--seeds", seeds[0])
	stranger.start()
	eventually(t, "n4 says that it needs the token", func() bool { return strings.Contains(stranger.why(), "requires a cluster token") })
	stranger.Kill()

	// ms[0] will be killed, so it must lead, and the clients use the others.
	admin(ms[0], "transfer", ms[0].Name)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	var puts atomic.Int64
	var generation sync.RWMutex // held by a writer while it uses a certificate
	for i := range 4 {
		endpoint := "https://" + traffic.forward(t, ms[1+i%2].Client)
		writers.Go(func() {
			for ctx.Err() == nil && !t.Failed() {
				generation.RLock()
				puts.Add(putOnNewConnection(t, endpoint, config.Load()))
				generation.RUnlock()
			}
		})
	}
	time.Sleep(duration / 2)
	admin(ms[1], "cert", "rotate")
	ms[0].Kill()
	old := config.Swap(newClientConfig(ms[2], "bob"))
	generation.Lock()
	admin(ms[1], "cert", "retire", "--force") // a member is down, and alice has not renewed
	generation.Unlock()
	ms[0].start()
	time.Sleep(duration / 2)
	stop()
	writers.Wait()

	admin(ms[0], "get", "confidential-key")
	admin(ms[0], "cert", "ca") // waits until the restarted member has dropped the retired authority
	if conn, err := tls.Dial("tcp", ms[0].Client, old); err == nil {
		conn.Close()
		t.Error("the retired authority still verifies a member")
	}
	t.Logf("%d puts, %d bytes of traffic", puts.Load(), traffic.bytes.Load())
	if puts.Load() == 0 || traffic.found.Load() {
		t.Errorf("%d puts; their text is in the traffic: %v", puts.Load(), traffic.found.Load())
	}
	for _, m := range ms {
		if strings.Contains(m.Output()+admin(m, "status", "--output", "json"), strings.TrimSpace(token)[20:40]) {
			t.Errorf("the token is in the log or the status of %s", m.Name)
		}
	}
}

// putOnNewConnection writes a few keys, and returns how many.
func putOnNewConnection(t *testing.T, endpoint string, config *tls.Config) (puts int64) {
	// The handshake is checked on its own, because etcd's client would hide a failure by retrying.
	conn, err := tls.Dial("tcp", strings.TrimPrefix(endpoint, "https://"), config)
	if err != nil {
		t.Errorf("handshake: %v", err)
		return 0
	}
	conn.Close()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, TLS: config, Logger: zap.NewNop()})
	if err != nil {
		t.Error(err)
		return 0
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for ; puts < 20; puts++ {
		if _, err := c.Put(ctx, "confidential-key", "confidential value"); err != nil {
			t.Errorf("put: %v", err)
			break
		}
		time.Sleep(depth.Pick(10*time.Millisecond, 0))
	}
	return puts
}
