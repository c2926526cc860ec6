package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/adminapi"
)

// health is the response to GET /health, as in etcd.
type health struct {
	Health string `json:"health"` // "true" or "false"
	Reason string `json:"reason"`
}

// measureTimeout is how long /health waits for a measurement of the free space.
const measureTimeout = 250 * time.Millisecond

// serveHealth reports a member as healthy if nothing keeps it from serving and a linearizable read succeeds.
// ?exclude=NAME ignores an alarm. With ?serializable=true, only alarms and a serializable read count. Liveness probes
// use that form, so it ignores problems that a restart would not fix, such as a stalled disk.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	serializable := r.URL.Query().Get("serializable") == "true"
	if !serializable {
		ctx, cancel := context.WithTimeout(r.Context(), measureTimeout)
		_ = s.reserve.Check(ctx) // otherwise the last check counts
		cancel()
	}
	err := s.checkHealth(r.Context(), serializable, func(o obstacle) bool {
		if o.alarm {
			return !slices.Contains(r.URL.Query()["exclude"], o.check)
		}
		return !serializable || o.check == checkSerializable
	})
	if err != nil {
		s.metrics.HealthFailures.Add(1)
		adminapi.WriteJSON(w, http.StatusServiceUnavailable, health{Health: "false", Reason: err.Error()})
		return
	}
	s.metrics.HealthSuccesses.Add(1)
	adminapi.WriteJSON(w, http.StatusOK, health{Health: "true"})
}

// check is one named health check of /livez or /readyz.
type check struct {
	name string
	run  func(ctx context.Context) error
}

// addProbes serves /livez and /readyz.
//
// /livez fails only if restarting the process could help. Waiting for other members is not a failure. /readyz fails while
// clients should use another member. Unlike in etcd, it succeeds for learners, which serve all requests. So /livez omits
// etcd's check serializable_read, and /readyz omits non_learner. Both checks are still served at their own paths.
func (s *Server) addProbes(mux *http.ServeMux) {
	s.probes(mux, "livez", []check{{"process", func(context.Context) error { return s.node.Err() }}},
		check{checkSerializable, func(ctx context.Context) error { return s.tryRead(ctx, true) }})
	s.probes(mux, "readyz", s.readyChecks(), check{"non_learner", func(context.Context) error {
		if s.node.Status().Self.Role != cluster.Voter {
			return errors.New("this member doesn't vote")
		}
		return nil
	}})
}

// readyChecks returns the checks of /readyz.
func (s *Server) readyChecks() (checks []check) {
	for _, name := range []string{checkStopping, checkData, checkSerializable, checkLinearizable, checkDisk, checkVote, checkCluster} {
		checks = append(checks, check{name, func(ctx context.Context) error {
			counts := func(o obstacle) bool { return o.check == name || name == checkData && o.alarm && o.makesUnready() }
			if name == checkSerializable || name == checkLinearizable {
				return s.checkHealth(ctx, name == checkSerializable, counts)
			}
			return s.obstacles().first(counts)
		}})
	}
	return checks
}

// checkHealth returns an error if a known problem keeps the member from serving, or if a test read fails. The predicate
// selects which problems to consider.
func (s *Server) checkHealth(ctx context.Context, serializable bool, counts func(obstacle) bool) error {
	if err := s.obstacles().first(counts); err != nil {
		return err
	}
	if err := s.tryRead(ctx, serializable); err != nil {
		return err
	}
	return s.obstacles().first(counts) // the read may have waited for seconds
}

// tryRead reads one key, to find faults that [Server.obstacles] doesn't know of yet. Its error messages use etcd's
// prefixes. A member without data only checks that it follows a leader.
func (s *Server) tryRead(ctx context.Context, serializable bool) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if !s.cfg.storesData() {
		if serializable {
			return nil
		}
		return s.node.Ready(ctx)
	}
	if !serializable {
		if _, err := s.node.ReadIndex(ctx); err != nil {
			return fmt.Errorf("READ INDEX ERROR:%w", err)
		}
	}
	// Read a single key. A range read would visit all its keys even with a limit, because the response counts them.
	_, err := s.store.Range(ctx, &pb.RangeRequest{Key: []byte{0}, KeysOnly: true, Serializable: true})
	if err != nil {
		return fmt.Errorf("RANGE ERROR:%s", status.Convert(err).Message())
	}
	return nil
}

// probes serves the checks together at /probe, and each at /probe/name. alone is served only at /probe/name. As in
// etcd, the response lists the checks if one fails or if ?verbose is given, and ?exclude=name omits a check.
func (s *Server) probes(mux *http.ServeMux, probe string, checks []check, alone check) {
	all := append(slices.Clip(checks), alone)
	mux.HandleFunc("GET /"+probe, func(w http.ResponseWriter, r *http.Request) { s.runChecks(w, r, probe, checks) })
	mux.HandleFunc("GET /"+probe+"/{check}", func(w http.ResponseWriter, r *http.Request) {
		if i := slices.IndexFunc(all, func(c check) bool { return c.name == r.PathValue("check") }); i >= 0 {
			s.runChecks(w, r, probe, all[i:i+1])
		} else {
			http.NotFound(w, r)
		}
	})
}

func (s *Server) runChecks(w http.ResponseWriter, r *http.Request, probe string, checks []check) {
	query := r.URL.Query()
	var out strings.Builder
	failed := false
	for _, c := range checks {
		if slices.Contains(query["exclude"], c.name) {
			continue
		}
		err := c.run(r.Context())
		s.metrics.Checked(probe, c.name, err)
		if err != nil {
			failed = true
			fmt.Fprintf(&out, "[-]%s failed: %v\n", c.name, err)
			continue
		}
		fmt.Fprintf(&out, "[+]%s ok\n", c.name)
	}
	if failed {
		http.Error(w, out.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if query.Has("verbose") {
		fmt.Fprint(w, out.String())
	}
	fmt.Fprintln(w, "ok")
}
