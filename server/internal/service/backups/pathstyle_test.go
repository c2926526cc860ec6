package backups

import (
	"testing"

	"github.com/musterhq/muster/internal/clusterversion"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// A member of release 0.6.0 would drop the setting, and go back to the path style.
func TestBucketInTheHostNameRaisesTheClusterVersion(t *testing.T) {
	for c, want := range map[target.Config]bool{
		{Location: "s3://bucket"}:                                 false,
		{Location: "s3://bucket", PathStyle: target.BucketInPath}: false,
		{Location: "s3://bucket", PathStyle: target.BucketInHost}: true,
		{Location: t.TempDir(), PathStyle: target.BucketInHost}:   false,
	} {
		p, err := Change{Settings: Settings{Config: c}}.apply(Settings{})
		if err != nil || p.Config != c || (p.clusterVersion() == clusterversion.BackupAddressing) != want {
			t.Errorf("%+v: got %+v with the cluster version %d, %v", c, p.Config, p.clusterVersion(), err)
		}
	}
}
