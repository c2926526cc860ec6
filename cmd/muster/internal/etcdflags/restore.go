package etcdflags

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// RestoreSeeds translates the flag --initial-cluster of `etcdutl snapshot restore` into peer
// addresses, separated by commas. name is the member that is restored. The result is "" if no
// other member is listed.
func RestoreSeeds(initialCluster, name string) (string, error) {
	t := &translator{given: map[string]string{"initial-cluster": initialCluster, "name": name}}
	members, own := t.initialCluster()
	switch {
	case len(t.errs) > 0:
		return "", errors.Join(t.errs...)
	case len(own) == 0:
		return "", fmt.Errorf("--initial-cluster has no member named %q: set --name to one of its members", name)
	case len(members) == 1:
		return "", nil
	}
	return strings.Join(slices.Sorted(maps.Values(members)), ","), nil
}
