package server

import (
	"cmp"
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/etcd/service/compaction"
	"github.com/musterhq/muster/internal/etcd/service/hashcheck"
)

// startBackground starts the server's background goroutines. They run until the node
// stops.
func (s *Server) startBackground() {
	s.leases.Start()
	s.group.Go(s.awaitReady)
	if s.cfg.Auth.RootPassword != "" {
		s.group.Go(func() { s.api.EnableAuth(s.background, s.log) })
	}
	s.group.Go(func() { s.migrator.Run(s.background) })
	if s.tracer != nil {
		s.group.Go(func() { s.tracer.Run(s.background) })
	}
	var alarms []*pb.AlarmMember
	s.group.Go(func() { s.every(time.Second, func() { alarms = s.logAlarms(alarms) }) })
	if s.quota != nil {
		s.group.Go(func() {
			s.every(time.Second, func() {
				if s.quota.Check(s.background, time.Now()) {
					s.raise(s.background, pb.AlarmType_NOSPACE, s.node.Glance().KnownAs())
				}
			})
		})
	}
	if keep := s.cfg.AutoCompaction; keep != (AutoCompaction{}) {
		c := compaction.Compactor{
			Period: keep.Period, Revisions: keep.Revisions,
			Node: idleWhileMigrating{s.node, s.store}, Store: s.store, Timeout: s.cfg.RequestTimeout, Log: s.log,
		}
		s.group.Go(func() { c.Run(s.background) })
	}
	if !s.cfg.NoDataComparison {
		s.group.Go(func() { s.monitor.Run(s.background) })
		s.group.Go(func() { s.every(s.cfg.electionTimeout()/4, s.resignIfDiffering) })
	}
	if check := s.cfg.CorruptCheck; check != (CorruptCheck{}) {
		s.group.Go(func() {
			if check.AtStart && s.node.Ready(s.background) == nil {
				s.checkHashes()
			}
			if check.Every <= 0 {
				return
			}
			s.every(check.Every, func() {
				if leads(s.node.Status()) {
					s.checkHashes()
				}
			})
		})
	}
}

// every calls f at intervals of d until the node ends.
func (s *Server) every(d time.Duration, f func()) {
	tick := time.NewTicker(d)
	defer tick.Stop()
	for {
		select {
		case <-s.background.Done():
			return
		case <-tick.C:
			f()
		}
	}
}

// resignIfDiffering transfers leadership if this member's data differs from that of a majority.
// New members copy the leader's data, so the wrong data could otherwise become the majority.
func (s *Server) resignIfDiffering() {
	if g := s.node.Glance(); g.Leader != g.Self || s.checkData() == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.background, s.cfg.RequestTimeout)
	defer cancel()
	if s.node.Transfer(ctx, 0) == nil {
		s.log.Warn("this member has transferred leadership, because its data differs from that of the others")
	}
}

// checkHashes compares the keys of all members and raises the alarm CORRUPT for
// those that differ.
func (s *Server) checkHashes() {
	ctx, cancel := context.WithTimeout(s.background, 10*time.Minute) // each member reads its whole store
	defer cancel()
	c := hashcheck.Checker{Node: s.node, Store: s.store, Retry: time.Second}
	differ, err := c.Check(ctx)
	if err != nil {
		s.log.Warn("the members' data could not be compared", "err", err)
	}
	for _, id := range differ {
		s.log.Error("a member's data differs from that of the other members", "member", id.String())
		m, _ := s.node.Status().Member(id)
		s.raise(ctx, pb.AlarmType_CORRUPT, cmp.Or(m.Alias, id))
	}
}
