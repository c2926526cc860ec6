package muster

import (
	"github.com/musterhq/muster/internal/core/formation"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/startup"
)

// forState resolves c.private.InitialState into settings for founding or joining, given the node's stored state. For example,
// StateExisting turns Expect into JoinOnly. The result keeps StateExisting only with a fixed seed list, where the
// seeds' responses decide whether this node is a founder.
func (c Config) forState(state *member.State) Config {
	switch {
	case c.private.InitialState != startup.StateExisting:
		return c
	case c.JoinOnly || state.Restored != nil:
	case state.StartedNew != "" && state.Stage != wire.InCluster:
		c.Single = c.Single || c.noStartMode() && state.StartedNew == formation.Single.String()
	case c.Single || c.Expect > 0 || len(c.Discovery) > 0:
		c.Single, c.Expect, c.JoinOnly = false, 0, len(c.Seeds)+len(c.Discovery) > 0
	default:
		return c
	}
	c.private.InitialState = ""
	return c
}

// recordNew records on disk that the node was started with StateNew, unless it already belongs to a cluster.
func (s *starting) recordNew() error {
	if s.cfg.private.InitialState != startup.StateNew || s.cfg.JoinOnly || s.disk.NeedsPeers() {
		return nil
	}
	var state member.State
	if _, err := s.disk.State.LoadState(&state); err != nil { // s.state is from before any repair
		return err
	}
	if state.StartedNew != "" || state.Restored != nil || !state.ClusterID.IsZero() {
		return nil
	}
	state.StartedNew = mode(s.cfg).String()
	return s.disk.State.SaveState(state)
}
