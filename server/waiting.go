package server

import (
	"cmp"
	"context"
	"math"
	"runtime/debug"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// responseBytes returns ResponseBytes, or its default.
func (l Limits) responseBytes() int64 {
	if l.ResponseBytes > 0 {
		return l.ResponseBytes
	}
	if limit := debug.SetMemoryLimit(-1); limit != math.MaxInt64 {
		return limit / 4
	}
	return budget.DefaultLimit
}

// waitingBytes returns the memory limit for large requests in flight. Beyond it, further requests stay unread.
func (c Config) waitingBytes() int64 {
	const least, most = 8 << 20, 160 << 20
	return cmp.Or(c.Node.MaxPendingBytes, max(min(debug.SetMemoryLimit(-1)/8, most), least, 3*int64(c.commandBytes())))
}

// relay returns the JSON gateway's side of the current gRPC call, or nil if the call did not come from the gateway.
func (s *Server) relay(ctx context.Context) etcdapi.Relay {
	if c := s.gateway.Call(ctx); c != nil {
		return c
	}
	return nil
}

// whyRequestsWait returns the entries of `muster why` about requests that wait for memory or for a processor. The
// entries name no users or keys, because anybody may read them; those details are only logged.
func (s *Server) whyRequestsWait() (reasons []event.Reason) {
	if st := s.budget.Stats(); st.Noticeable() {
		addr, held := s.budget.Holder()
		reasons = append(reasons, diagnose.ResponsesWaiting(units.Bytes(st.Used), units.Bytes(st.Limit), st.Requests, st.Longest,
			cmp.Or(addr, "this member"), units.Bytes(held)))
	}
	if w := s.api.WaitingForPasswords(); w.Noticeable() {
		reasons = append(reasons, diagnose.PasswordsWaiting(w.Requests, w.Longest))
	}
	return reasons
}
