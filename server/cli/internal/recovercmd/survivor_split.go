package recovercmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/address"
)

// peerProbeTimeout limits each step of a request to another member's peer port. It is generous, because mistaking a
// busy member for a dead one would let --force-new-cluster split the cluster.
const peerProbeTimeout = 5 * time.Second

// WhySplit probes the other members to check whether forcing a new cluster from a stopped member would leave two
// clusters running. It describes the evidence, or returns "" if it finds none.
func WhySplit(ctx context.Context, host address.Host, stored *muster.Inspection) string {
	responds, lists := make([]bool, len(stored.Members)), make([][]string, len(stored.Members))
	var wg sync.WaitGroup
	for i, m := range stored.Members {
		if m.ID != stored.ID {
			wg.Go(func() { responds[i] = probePeerPort(ctx, host, m.PeerAddr, peerProbeTimeout) == portResponds })
			wg.Go(func() { lists[i] = memberNames(ctx, host, m.PeerAddr) })
		}
	}
	wg.Wait()
	var running []string
	voters := 0
	for i, m := range stored.Members {
		if slices.Contains(lists[i], m.Name) && !slices.Contains(lists[i], stored.Name) {
			return m.Name + " runs without this member: it has re-formed the cluster already, or this member was removed"
		}
		if m.Role != cluster.Voter {
			continue
		}
		if voters++; responds[i] {
			running = append(running, m.Name)
		}
	}
	if len(running) > voters/2 {
		return "a majority of its voters is running: " + strings.Join(running, ", ")
	}
	return ""
}

// memberNames fetches the member names from the peer port at addr. It returns nil on failure, including when the port
// requires TLS or a token.
func memberNames(ctx context.Context, host address.Host, addr string) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, peerProbeTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/members", nil)
	if err != nil {
		return nil
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: address.Dialer(host)}
	resp, err := transport.RoundTrip(req) // without a proxy or redirects
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var members []struct{ Name string }
	if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&members) != nil {
		return nil
	}
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}

// portState is the result of [probePeerPort].
type portState int

const (
	portClosed   portState = iota
	portHangs              // the connection was accepted, but no response came
	portResponds           // a node has responded
)

// probePeerPort finds out whether a node listens at addr. It sends a plain HTTP request, because a proxy may accept
// connections even if the node behind it is down. This works for a node that uses TLS too, which responds with a
// refusal.
func probePeerPort(ctx context.Context, host address.Host, addr string, timeout time.Duration) portState {
	const proxyError = "HTTP/1.1 5"
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := address.Dial(ctx, host, "tcp", addr)
	if err != nil {
		return portClosed
	}
	defer conn.Close()
	err = conn.SetDeadline(time.Now().Add(timeout))
	_, writeErr := fmt.Fprintf(conn, "GET /version HTTP/1.1\r\nHost: %s\r\n\r\n", addr)
	head := make([]byte, len(proxyError))
	_, readErr := io.ReadFull(conn, head)
	switch {
	case errors.Is(readErr, os.ErrDeadlineExceeded):
		return portHangs
	case errors.Join(err, writeErr, readErr) == nil && string(head) != proxyError:
		return portResponds
	}
	return portClosed
}

// dialWait is how long [whoDials] listens. A member dials a missing one at least twice in that time.
const dialWait = time.Second

// whoDials listens briefly at the peer address of a stopped member, and returns the host that connects first. It returns
// "" if none does, or if addr is not an address of this machine.
func whoDials(ctx context.Context, host address.Host, addr string) string {
	ctx, cancel := context.WithTimeout(ctx, dialWait)
	defer cancel()
	listen := func(addr string) (net.Listener, error) { return new(net.ListenConfig).Listen(ctx, "tcp", addr) }
	if host != nil {
		listen = host.Listen
	}
	l, err := listen(addr)
	if err != nil {
		return ""
	}
	defer l.Close()
	context.AfterFunc(ctx, func() { _ = l.Close() })
	conn, err := l.Accept()
	if err != nil {
		return ""
	}
	defer conn.Close()
	from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
	return from
}
