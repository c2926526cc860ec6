package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
)

// Outcome tells whether a failed request may have changed something.
type Outcome string

const (
	// DidNotHappen means that the request changed nothing.
	DidNotHappen Outcome = "did_not_happen"
	// Unknown means that the change may have happened, or may still happen.
	Unknown Outcome = "unknown"
)

// Error is the response to a request under /v1/ that failed.
type Error struct {
	Code    string  `json:"code"` // a name that does not change between releases
	Message string  `json:"error"`
	Outcome Outcome `json:"outcome"`
}

// Error implements error.
func (e *Error) Error() string { return e.Message }

// Done is the response to a request that changed the cluster.
type Done struct {
	Done   string         `json:"done"` // what was done, for people
	ID     cluster.NodeID `json:"id,omitempty"`
	Leader cluster.NodeID `json:"leader,omitempty"`
}

// PolicyAnswer is the response to GET /v1/policy.
type PolicyAnswer struct {
	Settings map[string]string `json:"settings"` // by the keys of cluster.Policy; an empty value stands for the default
	Index    uint64            `json:"index"`    // the log index that this member has applied
}

// PolicyEdit is the body of POST /v1/policy.
type PolicyEdit struct {
	Settings map[string]string `json:"settings"` // the settings to change; an empty value restores the default
	Why      string            `json:"why,omitempty"`
}

// admin returns an HTTP handler that calls f with the request timeout, and sends f's
// result or error as JSON.
func (s *Server) admin(f func(ctx context.Context, r *http.Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), s.cfg.RequestTimeout)
		defer cancel()
		response, err := f(ctx, r)
		if err != nil {
			code, e := s.errorResponse(err)
			writeJSON(w, code, e)
			return
		}
		writeJSON(w, http.StatusOK, response)
	}
}

var errNoSuchMember = errors.New("no member has the name or ID")

// errorResponse returns the status code and the body for an error.
func (s *Server) errorResponse(err error) (int, Error) {
	if e, ok := errors.AsType[*Error](err); ok { // the response of another member
		return http.StatusBadGateway, Error{Code: e.Code, Message: err.Error(), Outcome: e.Outcome}
	}
	for _, known := range []struct {
		err    error
		code   string
		status int
	}{
		{muster.ErrUnknownOutcome, "unknown_outcome", http.StatusGatewayTimeout},
		{muster.ErrNotMember, "not_member", http.StatusServiceUnavailable},
		{muster.ErrNotLeader, "no_leader", http.StatusServiceUnavailable},
		{muster.ErrOverloaded, "overloaded", http.StatusTooManyRequests},
		{muster.ErrDiskFull, "disk_full", http.StatusInsufficientStorage},
		{muster.ErrRefused, "refused", http.StatusConflict},
		{muster.ErrConfig, "invalid", http.StatusBadRequest},
		{muster.ErrRemoved, "removed", http.StatusGone},
		{muster.ErrStopped, "stopped", http.StatusServiceUnavailable},
		{errNoSuchMember, "no_such_member", http.StatusNotFound},
		{context.DeadlineExceeded, "unknown_outcome", http.StatusGatewayTimeout},
		{context.Canceled, "unknown_outcome", http.StatusGatewayTimeout},
	} {
		if !errors.Is(err, known.err) {
			continue
		}
		e := Error{Code: known.code, Message: err.Error(), Outcome: DidNotHappen}
		switch known.code {
		case "unknown_outcome":
			e.Outcome = Unknown
		case "not_member":
			e.Message += s.firstReason()
		}
		return known.status, e
	}
	return http.StatusInternalServerError, Error{Code: "failed", Message: err.Error(), Outcome: Unknown}
}

// find returns the member with the given name or ID. By ID it also finds a member that
// was added with MemberAdd and has not started yet.
func (s *Server) find(nameOrID string) (cluster.MemberStatus, error) {
	st := s.node.Status()
	if st.ClusterID.IsZero() {
		return cluster.MemberStatus{}, muster.ErrNotMember
	}
	for _, m := range st.Members {
		if m.Name == nameOrID {
			return m, nil
		}
	}
	if id, err := cluster.ParseNodeID(nameOrID); err == nil {
		if m, ok := st.Known(id); ok {
			return m, nil
		}
		if a, ok := st.Announcement(id); ok {
			return cluster.MemberStatus{Member: cluster.Member{ID: a.ID, Name: "the announced member"}}, nil
		}
	}
	return cluster.MemberStatus{}, fmt.Errorf("%w %q; `muster members` lists them", errNoSuchMember, nameOrID)
}

func (s *Server) remove(ctx context.Context, r *http.Request) (any, error) {
	m, err := s.find(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	// A removal can't be undone, so don't guess between a member and its replacement.
	for _, other := range s.node.Status().Members {
		if other.Name == r.PathValue("id") && other.ID != m.ID {
			return nil, fmt.Errorf("%w: the members %s and %s are both named %s; use the ID that `muster members` shows",
				muster.ErrRefused, m.ID, other.ID, m.Name)
		}
	}
	remove := s.node.Remove
	if isSet(r, "below_floor") {
		remove = s.node.RemoveBelowFloor
	}
	if err := remove(ctx, m.ID); err != nil {
		return nil, fmt.Errorf("remove %s: %w", m.Name, err)
	}
	return Done{Done: fmt.Sprintf("%s (%s) was removed", m.Name, m.ID), ID: m.ID}, nil
}

func (s *Server) promote(ctx context.Context, r *http.Request) (any, error) {
	m, err := s.find(r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	if err := s.node.Promote(ctx, m.ID); err != nil {
		return nil, fmt.Errorf("promote %s: %w", m.Name, err)
	}
	return Done{Done: fmt.Sprintf("%s (%s) may vote, as soon as the policy wants one more voter", m.Name, m.ID), ID: m.ID}, nil
}

func (s *Server) leave(ctx context.Context, r *http.Request) (any, error) {
	self := s.node.Status().Self
	leave := s.node.Leave
	if isSet(r, "below_floor") {
		leave = s.node.LeaveBelowFloor
	}
	// The node stops when it has left, possibly before Leave returns. Then the error is
	// ErrRemoved.
	if err := leave(ctx); err != nil && !errors.Is(err, muster.ErrRemoved) {
		return nil, fmt.Errorf("leave: %w", err)
	}
	return Done{Done: fmt.Sprintf("%s (%s) has left the cluster", self.Name, self.ID), ID: self.ID}, nil
}

func (s *Server) transfer(ctx context.Context, r *http.Request) (any, error) {
	var to cluster.NodeID // 0: the node chooses
	if name := r.URL.Query().Get("to"); name != "" {
		m, err := s.find(name)
		if err != nil {
			return nil, err
		}
		to = m.ID
	}
	if err := s.node.Transfer(ctx, to); err != nil {
		return nil, fmt.Errorf("transfer leadership: %w", err)
	}
	st := s.node.Status()
	leader, _ := st.Member(st.Leader)
	return Done{Done: fmt.Sprintf("%s leads in term %d", leader.Name, st.Term), Leader: st.Leader}, nil
}

func (s *Server) abandonGenesis(ctx context.Context, r *http.Request) (any, error) {
	gone := strings.FieldsFunc(r.URL.Query().Get("gone"), func(c rune) bool { return c == ',' })
	if err := s.node.AbandonGenesis(ctx, gone); err != nil {
		return nil, fmt.Errorf("abandon the genesis: %w", err)
	}
	self := s.node.Status().Self
	return Done{Done: fmt.Sprintf("%s (%s) has given up the genesis that it had accepted", self.Name, self.ID), ID: self.ID}, nil
}

func (s *Server) policy(context.Context, *http.Request) (any, error) {
	st := s.node.Status()
	if st.ClusterID.IsZero() {
		return nil, muster.ErrNotMember
	}
	out := PolicyAnswer{Settings: map[string]string{}, Index: st.Applied}
	for _, key := range cluster.PolicyKeys() {
		out.Settings[key] = st.Policy.Get(key)
	}
	return out, nil
}

func (s *Server) setPolicy(ctx context.Context, r *http.Request) (any, error) {
	const maxBytes = 64 << 10
	var edit PolicyEdit
	if err := json.NewDecoder(io.LimitReader(r.Body, maxBytes)).Decode(&edit); err != nil || len(edit.Settings) == 0 {
		return nil, fmt.Errorf("%w: want a JSON object with the settings to change, such as {\"settings\":{\"target-voters\":\"5\"}}", muster.ErrConfig)
	}
	if _, err := s.node.Status().Policy.Edited(edit.Settings); err != nil { // needs no leader to find out
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if err := s.node.SetPolicy(ctx, edit.Settings, edit.Why); err != nil {
		return nil, fmt.Errorf("change the policy: %w", err)
	}
	return Done{Done: event.PolicyChanged{Settings: edit.Settings}.Text()}, nil
}

// plan returns the next membership change. Only the leader knows it, so other
// members pass the request on.
func (s *Server) plan(ctx context.Context, r *http.Request) (any, error) {
	suppose := r.URL.Query().Get("if")
	forecast, err := s.node.Plan(ctx, suppose)
	if !errors.Is(err, muster.ErrNotLeader) {
		return forecast, err
	}
	st := s.node.Status()
	if st.ClusterID.IsZero() {
		return nil, muster.ErrNotMember
	}
	leader, ok := st.Member(st.Leader)
	if !ok || leads(st) || isSet(r, "forwarded") {
		return nil, fmt.Errorf("%w: only the leader knows the next membership change", muster.ErrNotLeader)
	}
	if err := s.askMember(ctx, leader.Member, "/v1/plan?forwarded=1&if="+url.QueryEscape(suppose), &forecast); err != nil {
		return nil, fmt.Errorf("forward the request to the leader %s: %w", leader.Name, err)
	}
	return forecast, nil
}
