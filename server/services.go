package server

import (
	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/service/lessor"
	"github.com/musterhq/muster/server/internal/service/maintenance"
	"github.com/musterhq/muster/server/internal/service/migration"
	"github.com/musterhq/muster/server/internal/service/outage"
	"github.com/musterhq/muster/server/internal/service/space"
	"github.com/musterhq/muster/server/internal/service/top"
)

// listServices returns the server's background services, such as lease expiry, compaction and backups, in the order
// used by `muster why`. The lease keeper and the quota are passed in because the etcd API shares them. The quota may be
// nil.
func (s *Server) listServices(leases *lessor.Keeper, storeQuota *space.StoreQuota) []service.Service {
	m, cfg := s.services, s.cfg
	if !cfg.storesData() {
		return s.servicesWithoutStore()
	}
	s.largest = space.NewLargest(m, cfg.Limits.QuotaBytes, s.reserve)
	return []service.Service{
		maintenance.JumpService(m),
		leases.Service(),
		storeQuota.Service(m),
		s.reserve.Service(),
		maintenance.CompactionService(m, cfg.AutoCompaction.Period, cfg.AutoCompaction.Revisions, cfg.AutoCompaction.Initial),
		maintenance.HashService(m, !cfg.NoDataComparison, maintenance.HashSchedule(cfg.CorruptCheck)),
		maintenance.AlarmService(m, s.outages.Record, func() maintenance.Shortage { return space.Shortage(storeQuota, s.reserve) }),
		s.outages.Service(),
		space.PrefixService(m),
		{Run: s.largest.Run},
		migration.Service(m, cfg.operatorsTLS, migration.Settings{
			QuotaBytes: cfg.Limits.QuotaBytes, Period: cfg.AutoCompaction.Period, Revisions: cfg.AutoCompaction.Revisions,
		}),
		backups.Service(m, cfg.Backup.settings(), cfg.Backup.allowlist(), s.reserve, s.diskUsage),
		s.foundingService(),
		outage.SurvivorService(m, s.node, s.stopThen),
		top.Service(m, s.api.Activity()),
		s.tracer.Service(),
		s.audit.Service(),
		{Requests: map[byte]muster.RequestHandler{service.AdminRequest: s.admin.Answer}},
		{Requests: map[byte]muster.RequestHandler{service.CredentialsRequest: s.answerCredentials}},
		{Run: s.awaitReady},
		{Run: s.gate.Run},
		{Run: s.followUsers},
		{Run: s.revokeAnonymous},
		{Run: s.reviewCredentials},
		{Why: s.whyRequestsWait},
		s.heavyClientsService(),
		s.clientCertificatesService(),
		s.redirect.service(),
		s.servingService(),
	}
}
