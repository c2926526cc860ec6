package system

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Patience is the timeout for anything that a test waits for.
const Patience = testproc.Patience

// Cluster is a test cluster of etcd or muster processes.
type Cluster struct {
	*testproc.Cluster
	Kind Kind
}

// Start starts a cluster of n members and waits until every member serves linearizable
// reads. The members are killed when the test ends.
//
// Except with [Kind.Syncing], etcd doesn't sync its writes. That is safe because the tests kill processes but never
// cut the power.
func Start(t testing.TB, kind Kind, n int) *Cluster {
	t.Helper()
	config := kind.config
	var err error
	if config.Program, err = kind.Build(); err != nil {
		t.Fatal(err)
	}
	if config.Kind == testproc.KindEtcd {
		flags := []string{"--bcrypt-cost=4", "--log-level=error"}
		if !kind.syncs {
			flags = append(flags, "--unsafe-no-fsync")
		}
		config.Flags = slices.Concat(flags, config.Flags)
	}
	c := &Cluster{Cluster: testproc.Founders(t, n, config), Kind: kind}
	for _, m := range c.Members {
		m.Env = append([]string{"MUSTER_BCRYPT_COST=4", "MUSTER_CORS=*"}, kind.env...) // as etcd runs here
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	if err := c.WaitReady(); err != nil {
		t.Fatal(err)
	}
	return c
}
