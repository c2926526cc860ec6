package backups

import (
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

func TestSupportFollowsUpgradeAndDowngrade(t *testing.T) {
	// These are the features that the releases announce. 0.2.0 announces none.
	v03 := cluster.Features{"muster/join-policy", "migration", "migration-encrypted-credentials", "backup"}
	v04 := append(cluster.Features{
		"muster/certificate-revocation", "muster/typed-format-2", "muster/node-roles", "backup-2", "prefix-quota",
	}, v03...)
	v05 := append(cluster.Features{
		"muster/recovery-command", "muster/witness-token", "muster/certificate-limits", "muster/voter-zones", "store-format-2",
	}, v04...)
	const lacks, unknown, supports = "lacks it", "is unknown", "supports it"
	for _, c := range []struct {
		peer                   string
		down                   bool
		announced, required    cluster.Features
		want03, want04, want05 string
	}{
		{"runs 0.2.0", false, nil, nil, lacks, lacks, lacks},
		{"runs 0.3.0", false, v03, nil, supports, lacks, lacks},
		{"embeds 0.3.0, and has features of its own", false, append(cluster.Features{"backup-2"}, v03...), nil, supports, lacks, lacks},
		{"runs 0.4.0", false, v04, nil, supports, supports, lacks},
		{"runs 0.5.0", false, v05, nil, supports, supports, supports},
		{"is down", true, nil, nil, unknown, unknown, unknown},
		{"is down, in a cluster with a witness", true, nil, cluster.Features{"muster/node-roles"}, unknown, supports, unknown},
		{"is down, in a cluster with voter-zones", true, nil, cluster.Features{"muster/voter-zones"}, unknown, supports, supports},
	} {
		peer := cluster.MemberStatus{Member: cluster.Member{ID: 2}, Connected: !c.down}
		st := &cluster.Status{Features: c.required, Supported: map[cluster.NodeID]cluster.Features{2: c.announced}}
		for f, want := range map[cluster.Feature]string{service.Release03: c.want03, service.Release04: c.want04, service.Release05: c.want05} {
			if l, s := service.AnyLacks(st, f, peer), service.AllSupport(st, f, peer); l != (want == lacks) || s != (want == supports) {
				t.Errorf("the peer %s: for %s, AnyLacks = %t and AllSupport = %t; want that it %s", c.peer, f, l, s, want)
			}
		}
	}
}
