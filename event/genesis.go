package event

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/cluster"
)

// GenesisAbandoned reports that this node withdrew its agreement to found a cluster,
// because an operator declared some of the other founding members permanently lost.
type GenesisAbandoned struct {
	Cluster cluster.ClusterID `json:"cluster"` // the cluster that the genesis would have founded
	Gone    []string          `json:"gone"`    // names of the lost founders
}

// Kind implements [Event].
func (GenesisAbandoned) Kind() string { return "genesis_abandoned" }

// Text implements [Event].
func (e GenesisAbandoned) Text() string {
	return fmt.Sprintf("abandoned the founding of cluster %s: an operator says that %s will not come back",
		e.Cluster, strings.Join(e.Gone, ", "))
}
