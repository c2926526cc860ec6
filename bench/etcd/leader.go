package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// leadership is the leader that all members agree on.
type leadership struct {
	at   int // position among the members
	term uint64
}

// waitForLeader waits until all members agree on a leader and each has accepted a
// put. probes has one client for each member, in the same order.
func waitForLeader(ctx context.Context, srv *servers, probes []*clientv3.Client) (leadership, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for _, c := range probes {
		c.ActiveConnection().ResetConnectBackoff() // an earlier load may have restarted the member
	}
	var l leadership
	err := srv.waitAlive(ctx, func() (err error) {
		if l, err = leaderOf(ctx, probes); err != nil {
			return err
		}
		for i, c := range probes {
			if err := withTimeout(ctx, func(ctx context.Context) error {
				_, err := c.Put(ctx, "bench/ready", "")
				return err
			}); err != nil {
				return fmt.Errorf("first put through %s: %w", srv.Members[i].Name, err)
			}
		}
		return nil
	})
	return l, err
}

// leaderOf asks every member for the leader.
func leaderOf(ctx context.Context, probes []*clientv3.Client) (leadership, error) {
	l := leadership{at: -1}
	var leader uint64
	for i, c := range probes {
		var st *clientv3.StatusResponse
		if err := withTimeout(ctx, func(ctx context.Context) (err error) {
			st, err = c.Status(ctx, c.Endpoints()[0])
			return err
		}); err != nil {
			return l, err
		}
		switch {
		case st.Leader == 0:
			return l, errors.New("a member knows no leader")
		case leader != 0 && (leader != st.Leader || l.term != st.RaftTerm):
			return l, errors.New("two members name different leaders")
		}
		leader, l.term = st.Leader, st.RaftTerm
		if st.Header.MemberId == leader {
			l.at = i
		}
	}
	if l.at < 0 {
		return l, errors.New("the leader is none of the members")
	}
	return l, nil
}

// leaderChange returns a note for the report if the leader changed during a measurement
// or can't be determined, and "" otherwise.
func leaderChange(ctx context.Context, probes []*clientv3.Client, before leadership) string {
	after, err := leaderOf(ctx, probes)
	switch {
	case err != nil:
		return "after the window: " + err.Error()
	case after != before:
		return fmt.Sprintf("leadership changed during the load (term %d to %d)", before.term, after.term)
	}
	return ""
}

// withTimeout calls f with a short timeout, so that one lost request doesn't use up the
// cluster's whole startup timeout.
func withTimeout(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return f(ctx)
}
