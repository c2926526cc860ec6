package process

import (
	"context"
	"os"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// The root password enables authentication at the first start, and new nodes then need an
// approval. That must not keep out a founder or a wiped member.
func TestBitnamiClusterFormsHealsAndGrows(t *testing.T) {
	t.Parallel()
	ms := named(t, 4)
	start := func(m *member, state string, all ...*member) {
		m.asProgram([]string{
			"MUSTER_CONTAINER=true", "ETCD_ROOT_PASSWORD=root", "ETCD_BCRYPT_COST=4",
			"ETCD_NAME=" + m.Name, "ETCD_CFG_DATA_DIR=" + m.Dir,
			"ETCD_LISTEN_CLIENT_URLS=http://" + m.Client, "ETCD_LISTEN_PEER_URLS=http://" + m.Peer,
			"ETCD_INITIAL_CLUSTER=" + initialCluster(all...), "ETCD_INITIAL_CLUSTER_STATE=" + state,
		})
	}
	first := ms[:3]
	for _, m := range first {
		start(m, "new", first...)
	}
	ready(t, first...)
	root := dialAs(t, "root", ms[0])
	put(t, root, "k", "v")

	ms[2].Kill()
	if err := os.RemoveAll(ms[2].Dir); err != nil {
		t.Fatal(err)
	}
	start(ms[2], "new", first...)
	ready(t, first...)
	voters(t, ms[2], 3)

	ask(t, "member add", func(ctx context.Context) (*clientv3.MemberAddResponse, error) {
		return root.MemberAdd(ctx, []string{"http://" + ms[3].Peer})
	})
	start(ms[3], "existing", ms...)
	ready(t, ms...)
	for _, m := range ms {
		if v := get(t, dialAs(t, "root", m), "k"); v != "v" {
			t.Errorf("%s has %q", m.Name, v)
		}
	}
}

// A container of Bitnami's image adds itself to a cluster without users.
func TestBitnamiContainerAddsItself(t *testing.T) {
	t.Parallel()
	ms := named(t, 2)
	for i, state := range []string{"new", "existing"} {
		ms[i].asProgram([]string{
			"MUSTER_CONTAINER=true", "ALLOW_NONE_AUTHENTICATION=yes", "ETCD_NAME=" + ms[i].Name, "ETCD_CFG_DATA_DIR=" + ms[i].Dir,
			"ETCD_LISTEN_CLIENT_URLS=http://" + ms[i].Client, "ETCD_LISTEN_PEER_URLS=http://" + ms[i].Peer,
			"ETCD_INITIAL_CLUSTER=" + initialCluster(ms[:i+1]...), "ETCD_INITIAL_CLUSTER_STATE=" + state,
		})
	}
	ready(t, ms...)
}
