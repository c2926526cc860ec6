package listener

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/peer"
)

func TestNewestWaitingRequestIsReceivedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &conn{receivers: receivers{free: 1}}
		var order []any
		for i, timeout := range []time.Duration{time.Hour, time.Hour, time.Millisecond, time.Hour} {
			ctx, cancel := context.WithTimeout(peer.NewContext(t.Context(), &peer.Peer{LocalAddr: c.LocalAddr()}), timeout)
			defer cancel()
			go Receive(ctx, func(req any) error {
				order = append(order, req)
				time.Sleep(time.Second)
				return nil
			}, i)
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		if synctest.Wait(); !slices.Equal(order, []any{0, 3, 1}) || c.receivers.free != 1 {
			t.Errorf("the order was %v, and %d more may be received", order, c.receivers.free)
		}
	})
}
