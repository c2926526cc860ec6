package etcdapi

import (
	"bytes"
	"context"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// This test also fails if a new version of grpc-go lacks the methods of transportStream.
func TestOnlyLargeRequestsWaitForMemory(t *testing.T) {
	depth.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		intake := budget.NewIntake(8<<20, math.MaxInt64)
		kv := pb.NewKVClient(newRig(t, func(c *Config) { c.Intake = intake }).conn(t))
		other := &budget.Inbound{}
		other.Begin(intake, nil, 0)
		received, _ := other.Reserve(t.Context(), fair.Flow{}, 8<<20)
		received(8 << 20)
		time.AfterFunc(time.Minute, other.End)

		value := bytes.Repeat([]byte("v"), 1<<20)
		put := func(size int, options ...grpc.CallOption) time.Duration {
			began := time.Now()
			_, err := kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value[:size]}, options...)
			resp, readErr := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k")})
			if err != nil || readErr != nil || !bytes.Equal(resp.Kvs[0].Value, value[:size]) {
				t.Fatalf("a put of %d bytes has not stored its value: %v, %v", size, err, readErr)
			}
			return time.Since(began)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("late"), Value: value}); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("a put that can't be received in time returns %v", err)
		}
		if small, large := put(1000)+put(1000, grpc.UseCompressor(gzip.Name)), put(len(value)); small != 0 || large < 59*time.Second {
			t.Errorf("a small put took %v, and a large one %v", small, large)
		}
		for range 20 { // more than the memory, unless it is freed
			put(len(value), grpc.UseCompressor(gzip.Name))
			put(len(value))
		}
	})
}

func TestLeaseCallsCountTowardsTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(c *Config) { c.Intake = budget.NewIntake(8<<20, 1) })
		r.api.scans = budget.NewSlots(0)
		conn := r.conn(t)
		go pb.NewKVClient(conn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
		synctest.Wait()
		leases, grant := pb.NewLeaseClient(conn), &pb.LeaseGrantRequest{TTL: 60}
		if _, err := leases.LeaseGrant(t.Context(), grant); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("without memory, a grant returns %v", err)
		}
		r.api.scans.Release()
		synctest.Wait()
		if _, err := leases.LeaseGrant(t.Context(), grant); err != nil {
			t.Errorf("with memory, a grant returns %v", err)
		}
	})
}

func TestRefusalForMemoryIsEtcdSettingErrorAndIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		r := newRig(t, func(c *Config) {
			c.Intake, c.Log = budget.NewIntake(8<<20, 1), slog.New(slog.NewTextHandler(&log, nil))
		})
		r.api.scans = budget.NewSlots(0)
		time.AfterFunc(time.Second, r.api.scans.Release)
		kv, errs := pb.NewKVClient(r.conn(t)), make(chan error)
		for range 2 {
			go func() {
				_, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")})
				errs <- err
			}()
		}
		if st := status.Convert(<-errs); st.Code() != codes.ResourceExhausted || st.Message() != "etcdserver: too many requests" {
			t.Errorf("one request has ended with %v", st)
		}
		if err := <-errs; err != nil || !strings.Contains(log.String(), "refused a request") {
			t.Errorf("the other request has ended with %v; the log is %q", err, &log)
		}
	})
}
