package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/server/internal/clientport/access"
	"github.com/musterhq/muster/server/internal/clientport/console"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// newHandlers returns the handlers for the HTTP requests of the client port and of the port for metrics. The handlers
// look up each request in package route, and enforce the access rule that they find there. names lists the member's
// host names.
func (s *Server) newHandlers(metrics http.Handler, names []string) (clients, monitoring http.Handler) {
	own, health := s.routes(metrics), s.monitoringRoutes(metrics)
	checked := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.admit(w, r, own.ServeHTTP) })
	pages := access.Pages{
		Origins: s.cfg.HTTP.CORS, Hosts: s.cfg.HTTP.HostWhitelist, Names: names,
		AnyWithCertificate: s.cfg.Etcd.MemberDir && s.cfg.Node.Token == "",
	}
	web := pages.Guard(checked)
	clients = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.custom.routes != nil && !s.custom.isBuiltinPath(r.URL.Path) {
			s.serveProgram(w, r, pages)
			return
		}
		to := route.Find(own, r)
		if s.gate == nil {
			to = route.OpenProfiles(to)
		}
		s.serveRecorded(w, route.With(r, to), web)
	})
	monitored := pages
	if !slices.Contains(pages.Hosts, "*") { // as in etcd, the list doesn't restrict Prometheus and probes on this port
		monitored.Hosts, monitored.Names = nil, slices.Concat(names, pages.Hosts)
	}
	monitoring = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.api.CountHTTP(w, route.With(r, route.Find(health, r)), func(w http.ResponseWriter, r *http.Request) {
			if monitored.Check(w, r) {
				health.ServeHTTP(w, r)
			}
		})
	})
	return clients, monitoring
}

// serveRecorded calls next, and records the request in the per-client statistics and in the audit log.
func (s *Server) serveRecorded(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	s.api.CountHTTP(w, r, func(w http.ResponseWriter, r *http.Request) { s.audit.Serve(w, r, next) })
}

// serveProgram checks a request to the embedding program's handlers, and passes it on. The audit log records the
// result of the checks, but not what the program's handler does.
func (s *Server) serveProgram(w http.ResponseWriter, r *http.Request, pages access.Pages) {
	admitted := false
	s.serveRecorded(w, route.With(r, route.Program), func(w http.ResponseWriter, r *http.Request) {
		if pages.Check(w, r) {
			s.admit(w, r, func(http.ResponseWriter, *http.Request) { admitted = true })
		}
	})
	if admitted {
		s.custom.inFlight.Add(1)
		defer s.custom.inFlight.Add(-1)
		s.custom.routes.ServeHTTP(w, r)
	}
}

var errNotOwnCertificate = status.Error(codes.Unauthenticated,
	"muster: "+access.NeedsCertificate+" for this request; send it to an address whose certificate comes from the cluster")

// admit calls next if the caller has the permission that the request's route needs, or else responds with an error.
func (s *Server) admit(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	req := route.RequestOf(r.Context())
	if s.refusesWithoutStore(w, r, req.Rule) {
		return
	}
	restricted := req.Permission == route.Root || req.Permission == route.Certificate || req.Permission == route.User
	if restricted {
		// Read the body before checking permissions. Otherwise a client could pass the checks, lose its permission, and
		// only then send the body.
		if err := readBody(r, req); err != nil {
			e := admin.Error{Code: admin.CodeInvalid, Message: "read the body: " + err.Error(), Outcome: admin.DidNotHappen}
			adminapi.WriteJSON(w, http.StatusBadRequest, e)
			return
		}
		s.inFlight.Add(1)
		defer s.inFlight.Add(-1)
	}
	done, err := s.gate.AdmitHTTP(r, req.Route)
	isPage := req.Pattern == "GET /console" || req.Pattern == "GET /console/{$}"
	if isPage && status.Code(err) == codes.Unauthenticated && r.Header.Get("X-Requested-With") == "" {
		w.Header().Set("WWW-Authenticate", `Bearer realm="muster"`)
		console.Refuse(w, http.StatusUnauthorized, "This browser has no valid client certificate of the cluster.")
		return
	}
	if err != nil {
		// Ask for Bearer authentication. Basic would make a browser show its own login dialog over the console's.
		refuse(w, err, "Bearer", "")
		return
	}
	defer done()
	if s.gate.AskedToReconnect(r) {
		w.Header().Set("Connection", "close")
	}
	switch req.Permission {
	case route.Root, route.User:
		if err = cmp.Or(s.checkKeyring(r), s.api.AdmitHTTP(r, req.State)); err != nil {
			refuseNonRoot(w, r, err)
			return
		}
	case route.Certificate:
		if err = s.admitCertificate(r); err != nil {
			refuse(w, err, "Bearer", "")
			return
		}
	}
	if restricted {
		if err = s.gate.Confirm(s.api.HTTPContext(r), req.Rule); err != nil {
			refuse(w, err, "Bearer", "")
			return
		}
		r = r.WithContext(adminapi.WithCaller(r.Context(), s.callerOf(r)))
	}
	if cause := s.api.WrongData("", req.Redirect); cause != nil {
		e := admin.Error{Code: admin.CodeRefused, Message: cause.Error(), Outcome: admin.DidNotHappen}
		adminapi.WriteJSON(w, http.StatusServiceUnavailable, e)
		return
	}
	next(w, r)
}

// checkKeyring refuses client certificates while this node awaits a disk repair and has lost its list of trusted and
// revoked cluster tokens. In that state, TLS verifies certificates only against the token in the node's configuration,
// and the node can't tell whether that token has been revoked.
func (s *Server) checkKeyring(r *http.Request) error {
	if s.gate == nil || r.TLS == nil || len(r.TLS.VerifiedChains) == 0 || s.authority.Trust().Version > 0 {
		return nil
	}
	if found, repaired := s.node.Repairs(); found > repaired {
		return status.Error(codes.Unavailable, "muster: it waits for a repair, and has lost its list of revoked tokens")
	}
	return nil
}

// admitCertificate returns an error unless r has a cluster-issued client certificate that is still valid according to
// the cluster's latest state.
func (s *Server) admitCertificate(r *http.Request) error {
	if s.gate == nil || r.TLS == nil || len(r.TLS.VerifiedChains) == 0 {
		return errNotOwnCertificate
	}
	if err := s.api.SyncUsers(r.Context()); err != nil {
		return err
	}
	done, err := s.gate.AdmitHTTP(r, route.RequestOf(r.Context()).Route)
	done()
	return err
}

// consoleBackend serves the requests of the web console's key browser. These reach the etcd API without the client's
// certificate, so consoleBackend itself checks that the certificate is still valid.
type consoleBackend struct {
	*etcdapi.Server
	grpc.ClientConnInterface
}

// ReadLocal implements console.API.
func (b consoleBackend) ReadLocal(ctx context.Context, read func(*kv.Auth, kv.Caller) error) error {
	err := b.Server.ReadLocal(ctx, read)
	if cause := b.WrongData("", route.SendAway); cause != nil {
		err = etcdapi.RedirectError(cause)
	}
	return cmp.Or(b.Gate.Confirm(ctx, route.OfRPC(pb.KV_Range_FullMethodName, nil)), err)
}

// Invoke implements grpc.ClientConnInterface.
func (b consoleBackend) Invoke(ctx context.Context, method string, req, resp any, opts ...grpc.CallOption) error {
	if err := b.Gate.Confirm(ctx, route.OfRPC(method, req)); err != nil {
		return err
	}
	return b.ClientConnInterface.Invoke(ctx, method, req, resp, opts...)
}

// callerOf returns the sender of a request that has passed the access checks. If the request has an
// [adminapi.ProofHeader], which shows that the sender knows a cluster token, callerOf verifies it and notes the result
// for the audit log.
func (s *Server) callerOf(r *http.Request) private.Caller {
	req := route.RequestOf(r.Context())
	c := private.Caller{User: cmp.Or(req.User, s.api.User(s.api.HTTPContext(r)))}
	if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		c.Certificate = r.TLS.VerifiedChains[0][0]
		if s.gate != nil || req.Permission == route.Root {
			c.User = cmp.Or(c.User, c.Certificate.Subject.CommonName)
		}
	}
	// Check the role again: authentication may have been enabled after the request was admitted without a check.
	if req.Permission == route.Root && !s.store.Auth().HasRole(c.User, "root") {
		c.User = ""
	}
	if proof := r.Header.Get(adminapi.ProofHeader); proof != "" && s.authority != nil {
		c.TokenID = s.authority.ProvenToken(req.Body, proof)
		req.ProofChecked, req.TokenID = true, c.TokenID
	}
	return c
}

// readBody copies up to adminapi.MaxBodyBytes of r's body into req. The handler can still read the whole body from r.
func readBody(r *http.Request, req *route.Request) (err error) {
	req.Body, err = io.ReadAll(io.LimitReader(r.Body, adminapi.MaxBodyBytes))
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(req.Body), r.Body), r.Body}
	return err
}

// refuseNonRoot responds with err to a request whose caller is not root or not logged in.
func refuseNonRoot(w http.ResponseWriter, r *http.Request, err error) {
	message := ""
	if r.Header.Get("Authorization") == "" {
		message = "authentication is enabled, and the request has no user and password: give --user root"
	}
	scheme := "Basic"
	if r.Header.Get("X-Requested-With") != "" { // the console sends it, so that the browser opens no dialog of its own
		scheme = "Bearer"
	}
	refuse(w, err, scheme, message)
}

// refuse writes the HTTP response for err, the gRPC error of an access check. If the caller lacks valid credentials,
// the response asks for the given authentication scheme, and includes message if it is not empty.
func refuse(w http.ResponseWriter, err error, scheme, message string) {
	st := status.Convert(err)
	e := admin.Error{Message: strings.TrimPrefix(st.Message(), "muster: "), Outcome: admin.DidNotHappen}
	var code int
	switch c := st.Code(); {
	case errors.Is(err, muster.ErrNotMember):
		e.Code, code = admin.CodeNotMember, http.StatusServiceUnavailable
	case c == codes.Unavailable, c == codes.DeadlineExceeded:
		e.Code, code = admin.CodeNoLeader, http.StatusServiceUnavailable
		e.Message = "this member can't check permissions now: " + e.Message
	case c == codes.ResourceExhausted:
		e.Code, code = admin.CodeOverloaded, http.StatusTooManyRequests
	case c == codes.PermissionDenied:
		e.Code, code = admin.CodePermissionDenied, http.StatusForbidden
		if errors.Is(err, kv.ErrPermissionDenied) {
			e.Message += ": only root may change the cluster, or see its tokens, backups, load, space and profiles, while authentication is enabled"
		}
	default:
		e.Code, e.Message, code = admin.CodeUnauthenticated, cmp.Or(message, e.Message), http.StatusUnauthorized
		w.Header().Set("WWW-Authenticate", scheme+` realm="muster"`)
	}
	adminapi.WriteJSON(w, code, e)
}
