package server

import (
	"context"
	"fmt"
	"net/http"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/route"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/outage"
)

// A member whose role stores no data, such as a witness, never opens its store. It serves the status, the health and the
// metrics, and refuses all other requests. The other members leave it out of everything that concerns keys.

func (c *Config) storesData() bool { return c.Node.Role.StoresData() }

// servicesWithoutStore is like [Server.listServices] for a member without data.
func (s *Server) servicesWithoutStore() []service.Service {
	return []service.Service{
		outage.SurvivorService(s.services, s.node, s.stopThen),
		s.tracer.Service(),
		s.audit.Service(),
		{Requests: map[byte]muster.RequestHandler{service.AdminRequest: s.admin.Answer}},
		{Run: s.awaitReady},
		{Run: s.gate.Run},
		s.servingService(),
	}
}

// dataNode is a node whose status lists only the members that store data. Services use it, so they send no keys to
// the other members, and expect no work from them.
type dataNode struct{ member }

// Status implements service.Node.
func (n dataNode) Status() *cluster.Status { return replicated.WithoutWitnesses(n.member.Status()) }

// checkRequester keeps keys away from members that store no data, by allowing them only a few administrative queries.
func (s *Server) checkRequester(from cluster.NodeID, request []byte) error {
	m, _ := s.node.Status().Member(from)
	if !m.NodeRole.StoresData() && (len(request) == 0 || request[0] != service.AdminRequest) {
		return fmt.Errorf("%w: a %s may ask only for the status", muster.ErrRefused, m.NodeRole)
	}
	return nil
}

// refusesWithoutStore responds with an error and returns true if the HTTP request needs the store, and this member has
// none. Any request that is restricted to certain users needs the store, because the users are kept there.
func (s *Server) refusesWithoutStore(w http.ResponseWriter, r *http.Request, rule route.Rule) bool {
	switch {
	case s.cfg.storesData(), rule.Permission == route.Anyone, rule.Permission == route.Public, rule.Permission == route.AsRPC:
		return false
	case rule.State == route.LocalOrNoCluster && s.node.Glance().ClusterID.IsZero():
		return false
	}
	serveNoStoreError(w, r)
	return true
}

// serveNoStoreError tells the client to use another member, because this one has no store.
func serveNoStoreError(w http.ResponseWriter, r *http.Request) {
	message, code := muster.ErrWitness.Error()+"; ask another member", http.StatusMisdirectedRequest
	if r.URL.Path == "/v1/leave" { // another member would remove itself
		message, code = muster.ErrWitness.Error()+"; to remove it, run `muster remove NAME` on another member", http.StatusConflict
	}
	adminapi.WriteJSON(w, code, admin.Error{Code: admin.CodeWitness, Message: message, Outcome: admin.DidNotHappen})
}

// noUsers implements access.HTTPUsers for a member that stores no data, and so knows no users. It accepts any valid
// certificate issued by the cluster, and rejects all passwords.
type noUsers struct{}

func (noUsers) KnowsUsers() bool                         { return true }
func (noUsers) AuthEnabled() bool                        { return false }
func (noUsers) HasUser(string) bool                      { return false }
func (noUsers) AwaitUsers(context.Context) error         { return nil }
func (noUsers) SyncUsers(context.Context) error          { return nil }
func (noUsers) LoggedIn(context.Context) (bool, error)   { return false, errNoPasswords }
func (noUsers) LoggedInHTTP(*http.Request) (bool, error) { return false, errNoPasswords }

var errNoPasswords = status.Error(codes.Unauthenticated, "muster: "+access.NeedsCertificate+"; a witness knows no passwords")
