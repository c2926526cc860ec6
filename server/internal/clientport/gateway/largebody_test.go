package gateway

import (
	"context"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

func TestLargeBodiesTakeTurnsButDoNotWaitForASlowOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := budget.NewSlots(1)
		decode := func(bytes int, end io.Reader) time.Duration {
			start := strings.NewReader(`{"value":"` + strings.Repeat("A", bytes))
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v3/kv/put", io.MultiReader(start, end))
			began, put := time.Now(), &pb.PutRequest{}
			err := limited{marshaler(), testLimits(1 << 20)}.NewDecoder(&largeBody{ReadCloser: r.Body, request: r, slots: slots, intake: ample()}).Decode(put)
			if err != nil || len(put.Value) != bytes/4*3 {
				t.Errorf("got %d bytes, %v", len(put.Value), err)
			}
			return time.Since(began)
		}
		late, sender := io.Pipe()
		go decode(100_000, late)
		synctest.Wait()
		if small, large := decode(1000, strings.NewReader(`"}`)), decode(100_000, strings.NewReader(`"}`)); small > 0 || large != maxReadWait {
			t.Errorf("a small body took %v, and a large one %v", small, large)
		}
		_, _ = io.WriteString(sender, `"}`)
		if synctest.Wait(); !slots.TryAcquire() || slots.TryAcquire() {
			t.Error("the number of slots has changed")
		}
	})
}

func TestStalledBodyDoesNotKeepTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots, intake := budget.NewSlots(1), budget.NewIntake(1<<20, math.MaxInt64)
		decode := func(end io.Reader) error {
			start := strings.NewReader(`{"value":"` + strings.Repeat("A", 100_000))
			ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &ownConn{})
			r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/v3/kv/put", io.MultiReader(start, end))
			body := &largeBody{ReadCloser: r.Body, request: r, slots: slots, intake: intake, size: 1 << 20}
			defer body.end()
			return limited{marshaler(), testLimits(1 << 20)}.NewDecoder(body).Decode(&pb.PutRequest{})
		}
		never, sender := io.Pipe()
		defer sender.Close()
		go decode(never)
		synctest.Wait()
		began := time.Now()
		if err := decode(strings.NewReader(`"}`)); err != nil || time.Since(began) == 0 || time.Since(began) > time.Second/2 {
			t.Errorf("a body has waited %v for the memory of a stalled one: %v", time.Since(began), err)
		}
	})
}

func ample() *budget.Intake { return budget.NewIntake(1<<30, math.MaxInt64) }

// ownConn is the local address of a connection with one request.
type ownConn struct {
	net.TCPAddr
	budget.Conn
}

// trickle is a client on a slow network, which never pauses for as long as maxReadWait.
type trickle struct{ io.Reader }

func (r trickle) Read(p []byte) (int, error) {
	time.Sleep(maxReadWait / 2)
	return r.Reader.Read(p[:min(len(p), 1000)])
}

func TestSteadySlowBodyDoesNotKeepItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slots := budget.NewSlots(1)
		large := func() io.Reader { return strings.NewReader(`{"value":"` + strings.Repeat("A", 500_000) + `"}`) }
		decode := func(body io.Reader) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v3/kv/put", body)
			decoder := limited{marshaler(), testLimits(1 << 20)}.NewDecoder(&largeBody{ReadCloser: r.Body, request: r, slots: slots, intake: ample()})
			if err := decoder.Decode(&pb.PutRequest{}); err != nil {
				t.Error(err)
			}
		}
		var slow sync.WaitGroup
		slow.Go(func() { decode(trickle{large()}) })
		time.Sleep(time.Second)
		began := time.Now()
		if decode(large()); time.Since(began) > maxReadWait {
			t.Errorf("a body has waited %v for a slow one", time.Since(began))
		}
		if slow.Wait(); !slots.TryAcquire() || slots.TryAcquire() {
			t.Error("the number of slots has changed")
		}
	})
}
