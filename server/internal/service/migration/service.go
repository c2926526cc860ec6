package migration

import (
	"context"
	"crypto/tls"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/server/internal/service"
)

// Service returns the service that migrates data from etcd into the member's cluster. clientPort returns the current
// TLS configuration of the client port, or an error that says why the port has no certificate from the operator.
// settings are the member's own.
func Service(member *service.Member, clientPort func() (*tls.Config, error), settings Settings) service.Service {
	m := &Migrator{Member: member, clientPort: clientPort, settings: settings}
	m.keys = keyFile{fs: member.Files(), path: filepath.Join(member.DataDir, keyFileName)}
	return service.Service{
		Run:  m.keepKey,
		Lead: m.lead,
		Requests: map[byte]muster.RequestHandler{
			service.MigrationRequest:        m.respond,
			service.MigrationKeyRequest:     m.respondKey,
			service.MigrationClientsRequest: m.respondClients,
		},
		Routes: map[string]adminapi.Func{
			"GET /v1/migration":  func(ctx context.Context, _ *http.Request) (any, error) { return m.Status(ctx) },
			"POST /v1/migration": change(m.Start, migrationstate.Cluster{}, "the migration has started"),
			"POST /v1/migration/finish": change(m.Finish, FinishOptions{Switch: migrationstate.Switch{LeaseGrace: DefaultLeaseGrace}},
				"the leader is finishing the migration"),
			"POST /v1/migration/abort": func(ctx context.Context, _ *http.Request) (any, error) {
				return admin.Done{Done: "the migration is aborted"}, m.Abort(ctx)
			},
			"POST /v1/migration/back": change(m.NoteReturn, Return{}, "the move back to etcd is noted"),
		},
		Why: func() []event.Reason { return m.AdviseElection(m.why(m.Store.Migration())) },
	}
}

// change returns a handler that passes the decoded request body to f. The done argument is the success message.
func change[Body any](f func(context.Context, Body) error, defaults Body, done string) adminapi.Func {
	return func(ctx context.Context, r *http.Request) (any, error) {
		body := defaults
		if err := adminapi.ReadJSON(r, &body); err != nil {
			return nil, err
		}
		return admin.Done{Done: done}, f(ctx, body)
	}
}

// Client controls a migration over HTTP. Each method calls the [Migrator] method of the same name on a member.
type Client struct{ Admin *admin.Client }

// Status returns the status of the migration.
func (c Client) Status(ctx context.Context) (Status, error) {
	return admin.Get[Status](ctx, c.Admin, "/v1/migration")
}

// Start starts or continues the migration.
func (c Client) Start(ctx context.Context, source migrationstate.Cluster) error {
	return c.post(ctx, "", source)
}

// Finish tells the leader to finish the migration.
func (c Client) Finish(ctx context.Context, o FinishOptions) error {
	return c.post(ctx, "/finish", o)
}

// Abort stops copying from etcd.
func (c Client) Abort(ctx context.Context) error { return c.post(ctx, "/abort", nil) }

// NoteReturn records that [Back] has succeeded.
func (c Client) NoteReturn(ctx context.Context, back Return) error { return c.post(ctx, "/back", back) }

func (c Client) post(ctx context.Context, path string, body any) error {
	_, err := c.Admin.Post(ctx, "/v1/migration"+path, body)
	return err
}

// why returns the reasons for which a migration from etcd makes the cluster
// refuse requests, or nil if no migration is unfinished.
func (m *Migrator) why(r *migrationstate.Record) []event.Reason {
	why, endpoints := diagnose.Migrating, strings.Join(r.Source.Endpoints, ",")
	switch {
	case !r.ReadOnly():
		return nil
	case r.Difference() != "":
		return []event.Reason{diagnose.MigrationDiffers(r.Difference(), endpoints)}
	case r.Phase == migrationstate.Aborted:
		why = diagnose.MigrationAborted
	case r.Incomplete():
		why = diagnose.MigratingCopying
	}
	if m.lacksKey(r) {
		return []event.Reason{diagnose.MigrationKeyMissing(endpoints), why(endpoints)}
	}
	return []event.Reason{why(endpoints)}
}
