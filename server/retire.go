package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/pki"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/service"
)

// This file checks that retiring the old authority locks no client out. The library has checked that each certificate
// was renewed, but a running client may not have loaded its renewal. So the members ask their clients to reconnect, and
// report which certificates they return with.

const (
	// returnTime is how long a client may stay away after it has lost its connection. gRPC pauses for up to 144 s.
	returnTime = 150 * time.Second
	// reconnectTime is how long `muster cert retire` waits for clients to reconnect. It is below the command's timeout.
	reconnectTime = 3500 * time.Millisecond
	// reportSkew bounds the error in comparing the times that different members report.
	reportSkew = 500 * time.Millisecond
)

// askToReconnect, as the body of a [service.CertificateUseRequest], makes a member ask the clients with certificates of
// the old authority to reconnect.
const askToReconnect = 1

// useReport is a member's response to a [service.CertificateUseRequest].
type useReport struct {
	Now    time.Time     `json:"now"`
	Unsure time.Duration `json:"unsure"` // how much longer clients from before the member's start may return
	Uses   []reportedUse `json:"uses"`
}

// reportedUse is an [access.Use] of a valid certificate.
type reportedUse struct {
	Serial string    `json:"serial"`
	User   string    `json:"user"`
	Host   string    `json:"host"`
	Old    bool      `json:"old,omitempty"` // the old authority has signed the certificate
	Open   bool      `json:"open,omitempty"`
	Stale  bool      `json:"stale,omitempty"`
	Opened time.Time `json:"opened"`
	Closed time.Time `json:"closed,omitzero"`
	Asked  time.Time `json:"asked,omitzero"`
}

// newUseReporter returns the handler of [service.CertificateUseRequest]. It must be called when the server starts.
func (s *Server) newUseReporter() muster.RequestHandler {
	clock, hadAuthority := s.services.Clock, s.authority.Trust().Version > 0
	started := clock.Now()
	return func(ctx context.Context, _ cluster.NodeID, request []byte) ([]byte, error) {
		t, err := s.authority.Sync(ctx)
		if err != nil {
			return nil, err
		}
		if len(request) > 0 && request[0] == askToReconnect {
			s.gate.Reconnect(func(u access.Use) bool { return s.isOfOldAuthority(u.Certificate) })
		}
		report := useReport{Now: clock.Now()}
		// A member that has run since the first authority was created, with the first token, has missed no client.
		if s.gate != nil && (hadAuthority || started.After(t.Tokens[0].Added.Add(time.Second))) {
			report.Unsure = returnTime - report.Now.Sub(started)
		}
		for _, u := range s.validUses() {
			if cert := u.Certificate; report.Now.Before(cert.NotAfter) {
				report.Uses = append(report.Uses, reportedUse{
					Serial: serialOf(cert), User: cert.Subject.CommonName, Host: u.Host, Old: s.isOfOldAuthority(cert),
					Open: u.Open, Stale: u.Stale, Opened: u.Opened, Closed: u.Closed, Asked: u.Asked,
				})
			}
		}
		return json.Marshal(report)
	}
}

// checkClients implements [admin.Config.CheckClients].
func (s *Server) checkClients(ctx context.Context) error {
	// Disturb no client unless all members can tell the result.
	uses, err := s.collectUses(ctx)
	if err != nil || len(lockedOut(uses, s.services.Clock.Now())) == 0 {
		return err
	}
	deadline := time.Now().Add(reconnectTime)
	for request := []byte{askToReconnect}; ; request = nil {
		if uses, err = s.collectUses(ctx, request...); err != nil {
			return err
		}
		clients := lockedOut(uses, s.services.Clock.Now())
		if len(clients) == 0 {
			return nil
		}
		if time.Now().After(deadline) || wait.Sleep(ctx, 100*time.Millisecond) != nil {
			const maxNamed = 20
			if len(clients) > maxNamed {
				clients = append(clients[:maxNamed], fmt.Sprintf("and %d more", len(clients)-maxNamed))
			}
			return fmt.Errorf("these clients use a certificate of the old authority instead of its renewal: %s. "+
				"Give each the renewed file, and restart it if it reads the file only once", strings.Join(clients, "; "))
		}
	}
}

// collectUses returns the certificates in use at all members that serve clients, with the times of this member's clock.
// It fails if a member can't tell.
func (s *Server) collectUses(ctx context.Context, request ...byte) (uses []reportedUse, _ error) {
	connected, names := map[cluster.NodeID]bool{}, map[cluster.NodeID]string{}
	var members []cluster.NodeID
	st := s.services.Node.Status()
	for _, m := range st.Members {
		members, names[m.ID], connected[m.ID] = append(members, m.ID), m.Name, m.Connected || m.ID == st.Self.ID
	}
	listed := s.authority.Keyring.Certificates().Certificates
	hasClients := slices.ContainsFunc(listed, func(c pki.CertificateInfo) bool { return !c.Revoked })
	var unsure []string
	for resp := range s.services.AskEach(ctx, members, service.CertificateUseRequest, request...) {
		var report useReport
		switch name := names[resp.From]; {
		case resp.Err != nil && !connected[resp.From]:
			unsure = append(unsure, name+" is down: start or remove it")
		case resp.Err != nil || json.Unmarshal(resp.Body, &report) != nil:
			unsure = append(unsure, name+" has not reported them: upgrade it if it runs release 0.6.0, or else run `muster why`")
		case report.Unsure > 0 && hasClients:
			unsure = append(unsure, fmt.Sprintf("%s has just started, and its clients may not have returned: try again in %s",
				name, report.Unsure.Truncate(time.Second)+time.Second))
		}
		offset := s.services.Clock.Now().Sub(report.Now)
		for _, u := range report.Uses {
			for _, t := range []*time.Time{&u.Opened, &u.Closed, &u.Asked} {
				if !t.IsZero() {
					*t = t.Add(offset)
				}
			}
			uses = append(uses, u)
		}
	}
	if slices.Sort(unsure); len(unsure) > 0 {
		return nil, errors.New("it is unknown which certificates the clients use. " + strings.Join(unsure, ". "))
	}
	return uses, nil
}

// lockedOut describes the clients that may depend on a certificate of the old authority.
func lockedOut(uses []reportedUse, now time.Time) []string {
	details := map[string]string{} // by client, because several members may report the same one
	for _, u := range uses {
		if !u.Old {
			continue
		}
		// renewedSince reports whether a renewal of u's certificate has been used since t, from any host if host is "".
		renewedSince := func(t time.Time, host string) bool {
			return slices.ContainsFunc(uses, func(v reportedUse) bool {
				return !v.Old && (host == "" || v.Host == host) && !v.Opened.Before(t) && pki.CertificateInfo{Serial: v.Serial}.Includes(u.Serial)
			})
		}
		client, away := fmt.Sprintf("%q at %s (%s)", u.User, u.Host, u.Serial), now.Sub(u.Closed)
		asked := !u.Asked.IsZero() && !u.Asked.Before(u.Opened)
		switch {
		case u.Open, asked && away < reportSkew: // the client may be about to return with the old certificate
			details[client] = client
		case details[client] != "":
		case asked && !renewedSince(u.Asked.Add(-reportSkew), ""):
			// An idle client reconnects only for its next request. A load balancer may then change its member and its host.
			details[client] = fmt.Sprintf("%s, which has not reconnected, and counts for another %s",
				client, (access.UseMemory - away).Round(time.Second))
		case !asked && u.Stale && away < returnTime && !renewedSince(u.Opened, u.Host):
			details[client] = fmt.Sprintf("%s, which has disconnected, and counts for another %s",
				client, (returnTime - away).Round(time.Second))
		}
	}
	return slices.Sorted(maps.Values(details))
}
