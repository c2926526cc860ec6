package server

import (
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/service"
	"github.com/musterhq/muster/internal/etcd/service/alarm"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/internal/etcd/service/compaction"
	"github.com/musterhq/muster/internal/etcd/service/hashcheck"
	"github.com/musterhq/muster/internal/etcd/service/lessor"
	"github.com/musterhq/muster/internal/etcd/service/migration"
	"github.com/musterhq/muster/internal/etcd/service/quota"
	"github.com/musterhq/muster/internal/etcd/service/tokenhash"
)

// listServices returns everything that runs beside the requests of clients. `muster why` shows the
// reasons in this order. The etcd API uses leases and space too; space is nil without a quota.
func (s *Server) listServices(leases *lessor.Keeper, space *quota.Quota) []service.Service {
	m, cfg := s.services, s.cfg
	return []service.Service{
		leases.Service(),
		space.Service(m),
		s.reserve.Service(),
		compaction.Service(m, cfg.AutoCompaction.Period, cfg.AutoCompaction.Revisions),
		hashcheck.Service(m, !cfg.NoDataComparison, hashcheck.Schedule(cfg.CorruptCheck)),
		alarm.Service(m),
		migration.Service(m),
		backups.Service(m, cfg.Backup.settings(), cfg.Backup.allowlist(), s.unreservedUsage),
		tokenhash.Service(),
		s.tracer.Service(),
		s.audit.Service(),
		{Requests: map[byte]muster.RequestHandler{service.AdminRequest: s.admin.Answer}},
		{Requests: map[byte]muster.RequestHandler{service.CredentialsRequest: s.answerCredentials}},
		{Run: s.awaitReady},
		{Run: s.gate.Run},
		{Run: s.revokeAnonymous},
		{Run: func(ctx context.Context) { s.api.EnableAuth(ctx, s.log) }},
		{Why: s.whyRequestsWait},
		s.redirect.service(),
		s.servingService(),
	}
}
