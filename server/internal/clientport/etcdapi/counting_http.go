package etcdapi

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/route"
	"github.com/musterhq/muster/server/internal/service/top"
)

// CountHTTP calls next, and counts the request in the per-client statistics. A request that becomes a gRPC call counts
// only as that call. r must come from [route.With].
func (s *Server) CountHTTP(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	req, asCall := route.RequestOf(r.Context()), s.HTTPContext(r)
	c := &counted{Context: r.Context(), Host: s.hostOf(asCall), method: cmp.Or(req.Pattern, "HTTP"), start: time.Now()}
	resp := &route.StatusWriter{ResponseWriter: w}
	if next(resp, r.WithContext(c)); c.Forwarded() {
		return
	}
	e := c.entry(req.User)
	if e.User == "" && req.Permission <= route.ByRequest { // other requests must not keep a login token from expiring
		e.User = s.User(asCall)
	}
	e.Amounts[top.Calls] = 1
	// A first 401 is not a failure: muster's commands send root's password only after this challenge.
	challenge := resp.Status == http.StatusUnauthorized && req.Permission == route.Root && r.Header.Get("Authorization") == ""
	if resp.Status >= http.StatusBadRequest && !challenge {
		e.Amounts[top.Bytes] = float64(min(max(r.ContentLength, 0), int64(s.MaxMessageBytes())))
		e.Cause = fmt.Sprintf("HTTP %d %s", resp.Status, http.StatusText(resp.Status))
		switch resp.Status {
		case http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestEntityTooLarge, http.StatusTooManyRequests:
			e.Amounts[top.Refusals] = 1
		default:
			e.Amounts[top.Failures] = 1
			e.Unserved = resp.Status == http.StatusServiceUnavailable || resp.Status == http.StatusGatewayTimeout
		}
	} else if req.Costly {
		addDuration(&e, time.Since(c.start))
	}
	if req.User != rootName { // otherwise `muster top --user root` would list its own host first
		e.Amounts[top.ReadTime] = max(e.Amounts[top.ReadTime], float64(c.hashTime))
	}
	s.recorder.Record(&e, 0)
}
