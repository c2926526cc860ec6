package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/service/space"
)

// A migration's source may be another muster cluster with prefix quotas. These are not visible through etcd's API, and
// are not copied. Until the new cluster has the same quotas, the migration won't start, report that the clusters agree,
// or switch over.

// errQuotas means that the new cluster lacks prefix quotas of the source. It names no prefix, because anybody may read
// the status of a migration.
var errQuotas = errors.New("the source has prefix quotas that the new cluster lacks, and a migration doesn't copy them")

// listQuotas asks the remote member for its prefix quotas. The error wraps errNoRoute if the server has no such route.
func (r *remote) listQuotas(ctx context.Context) (quotas []etcdsnap.Quota, err error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	list, err := space.QuotaClient{Admin: r.httpClient()}.Quotas(ctx)
	for _, q := range list.Quotas {
		quotas = append(quotas, etcdsnap.Quota{Prefix: string(q.Raw), MaxKeys: q.MaxKeys, MaxBytes: q.MaxBytes})
	}
	return quotas, err
}

// quotas returns the remote cluster's current prefix quotas. The caller must have downloaded a snapshot through r.
func (r *remote) quotas(ctx context.Context) ([]etcdsnap.Quota, error) {
	saved := r.savedQuotas.Load()
	if saved == nil { // it is an etcd
		return nil, nil
	}
	quotas, err := r.listQuotas(ctx)
	if errors.Is(err, errNoRoute) { // etcd's gRPC proxy has no such route
		return *saved, nil
	} else if err != nil {
		return nil, fmt.Errorf("can't read the prefix quotas of %s over HTTP: %w", r.addr, err)
	}
	return quotas, nil
}

// quotas returns the prefix quotas of the local store.
func (m *Migrator) quotas() (quotas []etcdsnap.Quota) {
	for _, q := range m.Store.Quotas() {
		quotas = append(quotas, etcdsnap.Quota{Prefix: q.Prefix, MaxKeys: q.MaxKeys, MaxBytes: q.MaxBytes})
	}
	return quotas
}

// lacks reports whether one of the wanted quotas is not in have, or has other limits there.
func lacks(have, wanted []etcdsnap.Quota) bool {
	return slices.ContainsFunc(wanted, func(q etcdsnap.Quota) bool { return !slices.Contains(have, q) })
}

// commandsToSet returns a `muster quota set` command line for each wanted quota that is missing, up to 20 lines.
func commandsToSet(have, wanted []etcdsnap.Quota) (lines string) {
	missing := slices.DeleteFunc(slices.Clone(wanted), func(q etcdsnap.Quota) bool { return slices.Contains(have, q) })
	for _, q := range missing[:min(len(missing), 20)] {
		if strings.ContainsAny(q.Prefix, "\\\"\x00") { // the command reads escapes, and a shell can't pass a zero byte
			q.Prefix = strconv.Quote(q.Prefix)
		}
		lines += fmt.Sprintf("\n  muster quota set %s --keys %d --bytes %d", wording.ShellQuoteBytes([]byte(q.Prefix)), q.MaxKeys, q.MaxBytes)
	}
	return lines
}

// checkQuotas returns an error unless this cluster has all prefix quotas of the source.
func (m *Migrator) checkQuotas(ctx context.Context, source *remote) error {
	theirs, err := source.quotas(ctx)
	switch {
	case err != nil || !lacks(m.quotas(), theirs):
		return err
	case m.Store.Migration().ReadOnly(): // so the operator can't set a quota here
		return fmt.Errorf("%w; compare `muster quota list` of both, remove the new ones there with `muster quota delete`, "+
			"and set them here after the switch", errQuotas)
	}
	return fmt.Errorf("%w; compare `muster quota list` of both", errQuotas)
}

// checkQuotas checks that the prefix quotas survive [Back]. If the destination is a muster cluster, a missing quota is
// an error. etcd doesn't support prefix quotas, so for etcd checkQuotas only warns, and only on the last check.
func (b *back) checkQuotas(ctx context.Context, last bool) error {
	if b.etcd.savedQuotas.Load() == nil {
		if saved := b.muster.savedQuotas.Load(); last && saved != nil && len(*saved) > 0 {
			b.report("warning: etcd has no prefix quotas, so muster's no longer apply after the move")
		}
		return nil
	}
	ours, ourErr := b.muster.quotas(ctx)
	theirs, theirErr := b.etcd.quotas(ctx)
	if err := errors.Join(ourErr, theirErr); err != nil || !lacks(theirs, ours) {
		return err
	}
	return fmt.Errorf("%w; set them there with `muster quota set`, and run this command again", errQuotas)
}
