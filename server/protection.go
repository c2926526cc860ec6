package server

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
)

// protection describes the current encryption and authentication of this member's client and peer ports.
func (s *Server) protection() admin.Protection {
	clients, _, _ := s.cfg.endpoints() // Start has checked them
	return admin.Protection{
		Clients: s.cfg.clientProtection(clients, s.store.Auth().Enabled()),
		Peers:   admin.NodeProtection(s.cfg.Node, s.node.Authority(), s.node.MovingToTLS()),
	}
}

// clientProtection describes how the client addresses are secured. users says whether authentication is enabled.
func (c Config) clientProtection(endpoints []*endpoint, users bool) admin.PortProtection {
	if len(endpoints) == 0 {
		return admin.PortProtection{Mode: adminapi.ModeClosed, Text: "no port"}
	}
	anyone := "open to anyone"
	if users {
		anyone = "keys need a password"
	}
	if !slices.ContainsFunc(endpoints, func(e *endpoint) bool { return e.tls }) {
		return admin.PortProtection{Mode: adminapi.ModePlain, Text: "plain text, " + anyone}
	}
	var p admin.PortProtection
	switch {
	case c.TLS.Auto:
		p = admin.PortProtection{Mode: adminapi.ModeAuto, Text: "TLS with a self-signed certificate"}
	case c.TLS.on():
		p = admin.PortProtection{Mode: adminapi.ModeFiles, Text: "TLS with the operator's certificate"}
	default:
		p = admin.PortProtection{Mode: adminapi.ModeToken, Text: "TLS with the cluster's certificate"}
	}
	switch {
	case p.Mode == adminapi.ModeToken && users:
		p.Text += ", needs a client certificate or a password"
	case p.Mode == adminapi.ModeToken, c.requiresClientCert():
		p.Text += ", needs a client certificate"
	default:
		p.Text += ", " + anyone
	}
	var plain []string
	for _, e := range endpoints {
		if !e.tls {
			plain = append(plain, e.addr)
		}
	}
	if len(plain) > 0 {
		p.Mode, p.Text = adminapi.ModeMixed, "plain text at "+strings.Join(plain, " and ")+", "+anyone+"; elsewhere "+p.Text
	}
	return p
}
