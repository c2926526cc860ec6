package member

import (
	"errors"
	"strings"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/wording"
)

// An open port is an address outside loopback at which a node accepts callers without credentials. Unless the operator
// has asked for open ports, three rules apply:
//
//   - A node with an open port founds no cluster; see package formation and [Member.checkRestoredPorts].
//   - A member refuses to open a port that was closed at its last start; see [Member.updateClosedPorts].
//   - Any other member with an open port keeps running, but new nodes need approval; see membership.PlanJoin.

// ErrConfig is muster.ErrConfig. This package returns it when the node refuses to serve a cluster at an open port.
var ErrConfig = errors.New("configuration")

// OpenPorts describes the open ports of a node at its start.
type OpenPorts struct {
	Peer, Client []string // the addresses for which the operator has not asked
	Wanted       bool     // the operator has asked for an open port
	Closed       ClosedPorts

	// SharedAuthority is true if the peer port accepts the certificates of clients, because one CA signs for both ports.
	SharedAuthority bool
}

// ClosedPorts says which ports have only addresses that are on loopback, or that need a token or a certificate.
type ClosedPorts struct {
	Peer   bool `json:"peer,omitempty"`
	Client bool `json:"client,omitempty"`
}

// openPorts returns the open ports for which the operator has not asked, in words such as "peer port HOST:PORT". The
// peer port closes when the cluster has moved to a token or to TLS, and the client port when it needs a login.
func (a *approvals) openPorts() []string { return a.describePorts(a.cfg.Open) }

func (a *approvals) describePorts(open OpenPorts) (ports []string) {
	if len(open.Peer) > 0 && !a.peersTrusted() {
		port := "peer port " + strings.Join(open.Peer, ",")
		if a.cfg.Open.SharedAuthority {
			port += " with a client's certificate"
		}
		ports = append(ports, port)
	}
	if len(open.Client) > 0 && !a.confidential() {
		ports = append(ports, "client port "+strings.Join(open.Client, ","))
	}
	return ports
}

// updateClosedPorts records which ports of a member are closed. It returns [ErrConfig] if this start would open one.
func (m *Member) updateClosedPorts() error {
	if !m.state.isMember() || m.state.Closed == m.cfg.Open.Closed {
		return nil
	}
	if err := m.checkClosedPorts(); err != nil {
		return err
	}
	next := m.state
	next.Closed = m.cfg.Open.Closed
	return m.store(next)
}

// checkClosedPorts returns [ErrConfig] if this start would open a port that was closed at the member's last start.
func (m *Member) checkClosedPorts() error {
	var opened OpenPorts
	if m.state.Closed.Peer && !m.cfg.Features.Has(wire.FeatureToken) { // a move to the token closes the port again
		opened.Peer = m.cfg.Open.Peer
	}
	if m.state.Closed.Client {
		opened.Client = m.cfg.Open.Client
	}
	if ports := m.approvals.describePorts(opened); len(ports) > 0 {
		return m.openPortError("this member does not start with these new settings", ports)
	}
	return nil
}

// checkRestoredPorts returns [ErrConfig] if restored data would be served at an open port. The old cluster may have
// been protected by settings that no backup records, or by users that were lost.
func (m *Member) checkRestoredPorts() error {
	if ports := m.approvals.openPorts(); len(ports) > 0 {
		return m.openPortError("the restored data is not served", ports)
	}
	return nil
}

// foundingError returns the [ErrConfig] with which a node that has open ports refuses to found a cluster.
func (m *Member) foundingError() error {
	return m.openPortError("the cluster is not founded", m.approvals.openPorts())
}

// openPortError returns an [ErrConfig] that says how to close the given ports.
func (m *Member) openPortError(refusal string, ports []string) error {
	var steps []string
	if m.cfg.Open.SharedAuthority && len(m.cfg.Open.Peer) > 0 {
		steps = append(steps, "One authority signs for clients and members. List the names in the members' certificates with\n"+
			"{--peer-cert-allowed-cn} or {--peer-cert-allowed-hostname}, or do one of the following.")
	}
	if !m.cfg.Features.Has(wire.FeatureToken) {
		steps = append(steps, "Create a cluster token, copy it to each machine, and start all nodes with it:\n\n"+wording.TokenSteps+"\n")
	}
	if len(m.cfg.Open.Client) > 0 {
		steps = append(steps, "If you use {--tls-cert} or {--auto-tls}, the token doesn't protect the client port.\n"+
			"Then set {--tls-ca} and {--tls-client-auth}, or {--root-password-file}.")
	}
	steps = append(steps, "To run without authentication on a network that you trust, set {--allow-unauthenticated}.")
	return wording.Errorf("%w: %s, because anyone who reaches the %s could read and change all data\n%s",
		ErrConfig, refusal, wording.List(ports), wording.Expand(strings.Join(steps, "\n")))
}
