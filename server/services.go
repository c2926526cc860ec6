package server

import (
	"context"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/alarm"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/service/compaction"
	"github.com/musterhq/muster/server/internal/service/hashcheck"
	"github.com/musterhq/muster/server/internal/service/lessor"
	"github.com/musterhq/muster/server/internal/service/migration"
	"github.com/musterhq/muster/server/internal/service/prefixes"
	"github.com/musterhq/muster/server/internal/service/recovery"
	"github.com/musterhq/muster/server/internal/service/storeformat"
	"github.com/musterhq/muster/server/internal/service/storequota"
	"github.com/musterhq/muster/server/internal/service/top"
)

// listServices returns the server's background services, such as lease expiry, compaction and backups, in the order
// used by `muster why`. The lease keeper and the quota are passed in because the etcd API shares them. The quota may be
// nil.
func (s *Server) listServices(leases *lessor.Keeper, space *storequota.Quota) []service.Service {
	m, cfg := s.services, s.cfg
	if !cfg.storesData() {
		return s.servicesWithoutStore()
	}
	s.largest = prefixes.NewLargest(m, cfg.Limits.QuotaBytes, s.reserve)
	return []service.Service{
		leases.Service(),
		space.Service(m),
		s.reserve.Service(),
		compaction.Service(m, cfg.AutoCompaction.Period, cfg.AutoCompaction.Revisions, cfg.AutoCompaction.Initial),
		storeformat.Service(m, cfg.StoreFormat),
		hashcheck.Service(m, !cfg.NoDataComparison, hashcheck.Schedule(cfg.CorruptCheck)),
		alarm.Service(m, s.outages.Record),
		s.outages.Service(),
		prefixes.Service(m),
		{Run: s.largest.Run},
		migration.Service(m),
		backups.Service(m, cfg.Backup.settings(), cfg.Backup.allowlist(), backupDisk{s.reserve, s}),
		recovery.Service(m, s.node, s.stopThen),
		top.Service(m, s.api.Activity()),
		s.tracer.Service(),
		s.audit.Service(),
		{Requests: map[byte]muster.RequestHandler{service.AdminRequest: s.admin.Answer}},
		{Requests: map[byte]muster.RequestHandler{service.CredentialsRequest: s.answerCredentials}},
		{Requests: map[byte]muster.RequestHandler{service.TokenHashRequest: acceptHashedTokens}},
		{Run: s.awaitReady},
		{Run: s.gate.Run},
		{Run: s.followUsers},
		{Run: s.revokeAnonymous},
		{Run: s.reviewCredentials},
		{Run: func(ctx context.Context) { s.api.EnableAuth(ctx, s.log) }},
		{Why: s.whyRequestsWait},
		s.heavyClientsService(),
		s.redirect.service(),
		s.servingService(),
	}
}
