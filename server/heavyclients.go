package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/server/internal/clientport/route"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/server/internal/service/top"
)

// This file tells operators which clients make requests wait, and which keys fill the store.

// minQueueDelay is the queuing delay above which `muster why` names the client that causes the most load.
const minQueueDelay = 50 * time.Millisecond

// namesRule is the access rule for seeing the names of users and keys in `muster why`.
var namesRule = route.Rule{Permission: route.Root, State: route.SinceStart}

// clientReason is a `muster why` entry about a client, as sent between members. It has two versions: one names the user
// and the keys, and the other hides them.
type clientReason struct {
	Public event.Reason `json:"public"` // names only the host
	Named  event.Reason `json:"named"`  // also names the user and the keys
}

// heavyClientsService returns the service that reports which clients cause requests to queue on this member.
func (s *Server) heavyClientsService() service.Service {
	respond := func(context.Context, cluster.NodeID, []byte) ([]byte, error) { return json.Marshal(s.clientReasons()) }
	return service.Service{
		Requests: map[byte]muster.RequestHandler{service.HeavyClientsRequest: respond},
		Gauges: func(gauge service.Gauge) {
			for _, q := range s.queues() {
				gauge("muster_queued_requests", "Requests that wait for their turn, by kind: write, read or large request.",
					float64(q.Requests), "kind", q.kind)
				gauge("muster_queued_longest_seconds", "How long the oldest request has waited for its turn, by kind.",
					q.Longest.Seconds(), "kind", q.kind)
			}
		},
	}
}

// queue describes the requests that are waiting for one resource, such as memory or CPU.
type queue struct {
	kind string
	fair.Waiting
}

func (s *Server) queues() []queue {
	unread := s.intake.Waiting()
	unread.Stalled = s.node.Glance().Leader == 0
	return []queue{{"write", s.node.WaitingCommands()}, {"read", s.api.WaitingForScans()}, {"large request", unread}}
}

// clientReasons returns this member's `muster why` entries that contain user or key names, which only root may see.
func (s *Server) clientReasons() []clientReason {
	reasons := append(s.heavyClients(), s.certificateReasons()...)
	// Report which keys fill the store, unless the members' data or logs conflict. The report advises deleting or
	// compacting, which during a conflict could destroy the only copy of a write.
	if public, named, ok := s.largest.Why(); ok && !slices.ContainsFunc(s.node.Why(), func(r event.Reason) bool {
		return r.Code == reasoncode.AlarmCorrupt || diagnose.IsConflict(r)
	}) {
		reasons = append(reasons, clientReason{public, named})
	}
	return reasons
}

// heavyClients returns `muster why` entries about the clients that cause waits or unusual load on this member.
func (s *Server) heavyClients() (reasons []clientReason) {
	for _, q := range s.queues() {
		if f := q.Heaviest; q.Longest >= minQueueDelay && !q.Stalled {
			reason := func(client string) event.Reason {
				return diagnose.RequestsQueued(q.kind, q.Requests, q.Longest, q.OfHeaviest, client)
			}
			host := "the client at " + cmp.Or(f.Host, "this member")
			reasons = append(reasons, clientReason{reason(host), reason(withNames(host, f.User, f.Prefix))})
		}
	}
	for _, e := range s.api.Activity().Excesses() {
		reason, host := diagnose.ClientHeavy, "the client at "+e.Host
		if e.By == top.Refusals {
			reason = diagnose.ClientRefused
		}
		named := withNames(host, e.User, e.Key)
		if e.Method != "" {
			named += ", calling " + strconv.Quote(e.Method)
		}
		if e.Cause != "" {
			named += fmt.Sprintf(", with the error %#q", e.Cause)
		}
		reasons = append(reasons, clientReason{reason(e.What, host), reason(e.What, named)})
	}
	if w, ok := s.callbacks.rangeWrites.Slow(); ok {
		reason := func(kind, client string) event.Reason {
			r := diagnose.WriteSlow(kind, time.Since(w.Began), w.Took, client)
			r.Addr = w.Host
			return r
		}
		kind, host := w.Kind, "the client at "+w.Host
		if w.Host == "" {
			host = "a client of another member, or one that has given up"
		}
		if w.Lease != 0 {
			kind = fmt.Sprintf("revocation of lease %x", w.Lease)
			if w.Host == "" {
				host = "the lease's expiry, or from " + host
			}
		}
		reasons = append(reasons, clientReason{reason(w.Kind, host), reason(kind, withNames(host, w.User, w.Prefix))})
	}
	return reasons
}

// withNames adds a user and a key prefix, each of which may be empty, to the description of a client.
func withNames(client, user, prefix string) string {
	if user != "" {
		client += ", as user " + strconv.Quote(shorten([]byte(user)))
	}
	if prefix != "" {
		client += ", for keys under " + strconv.Quote(prefix)
	}
	return client
}

// serveWhy serves GET /v1/why.
func (s *Server) serveWhy(w http.ResponseWriter, r *http.Request) {
	all := !slices.Contains([]string{"", "0", "false"}, r.URL.Query().Get("cluster"))
	adminapi.WriteJSON(w, http.StatusOK, s.explain(r, all))
}

// explain is like [admin.Explain], but also reports the clients that cause heavy load.
func (s *Server) explain(r *http.Request, all bool) admin.WhyAnswer {
	var why admin.WhyAnswer
	var group sync.WaitGroup
	group.Go(func() { why = admin.Explain(r.Context(), s.node, all) })
	heavy := s.heavyClientsByMember(r.Context(), all)
	group.Wait()

	named := sync.OnceValue(func() bool { return s.maySeeNames(r) })
	isFullQuota := func(r event.Reason) bool { return r.Code == reasoncode.PrefixQuotaFull }
	if i := slices.IndexFunc(why.Reasons, isFullQuota); i >= 0 && named() {
		why.Reasons = slices.Replace(why.Reasons, i, i+1, space.FullQuotas(s.services, true)...)
	}
	filled := false // all members have the same keys, so one report of them is enough
	with := func(reasons []event.Reason, member cluster.NodeID) []event.Reason {
		for _, c := range heavy[member] {
			if c.Public.Code == reasoncode.StoreFilled {
				if filled {
					continue
				}
				filled = true
			}
			if named() {
				c.Public = c.Named
			}
			reasons = append(reasons, c.Public)
		}
		return reasons
	}
	why.Reasons = with(why.Reasons, why.ID)
	if why.Survey != nil {
		for i := range why.Survey.Members {
			m := &why.Survey.Members[i]
			if m.Reasons = with(m.Reasons, m.ID); m.Name == why.Leader {
				why.LeaderReasons = m.Reasons
			}
		}
	}
	return why
}

// heavyClientsByMember returns the `muster why` entries about clients that cause heavy load: on this member or, if all
// is true, on every member that responds.
func (s *Server) heavyClientsByMember(ctx context.Context, all bool) map[cluster.NodeID][]clientReason {
	if !s.cfg.storesData() {
		return nil // the reasons contain keys
	}
	st := s.services.Node.Status()
	heavy := map[cluster.NodeID][]clientReason{st.Self.ID: s.clientReasons()}
	var others []cluster.NodeID
	for _, m := range st.Members {
		if all && m.ID != st.Self.ID {
			others = append(others, m.ID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // as long as admin.Explain takes
	defer cancel()
	for resp := range s.services.AskEach(ctx, others, service.HeavyClientsRequest) {
		var reasons []clientReason
		if resp.Err == nil && json.Unmarshal(resp.Body, &reasons) == nil {
			heavy[resp.From] = reasons
		}
	}
	// Drop duplicates: every member reports a slow write, but only the member that received it knows the client.
	known := false
	for _, reasons := range heavy {
		known = known || slices.ContainsFunc(reasons, func(c clientReason) bool { return c.Public.Addr != "" })
	}
	for id, reasons := range heavy {
		heavy[id] = slices.DeleteFunc(reasons, func(c clientReason) bool {
			return c.Public.Code == reasoncode.WriteSlow && c.Public.Addr == "" && (known || id != st.Self.ID)
		})
	}
	return heavy
}

// maySeeNames reports whether the sender of r may see the names of all users and keys.
func (s *Server) maySeeNames(r *http.Request) bool {
	ctx, cancel := context.WithTimeout(r.Context(), time.Second) // `muster why` must also work without a quorum
	defer cancel()
	r = r.WithContext(ctx)
	return s.api.AdmitHTTP(r, namesRule.State) == nil && s.gate.Confirm(s.api.HTTPContext(r), namesRule) == nil
}
