package backups

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// A member of release 0.6.0 would drop the setting, and go back to the path style.
func TestBucketInTheHostNameNeedsAFeature(t *testing.T) {
	for c, want := range map[target.Config]bool{
		{Location: "s3://bucket"}:                                 false,
		{Location: "s3://bucket", PathStyle: target.BucketInPath}: false,
		{Location: "s3://bucket", PathStyle: target.BucketInHost}: true,
		{Location: t.TempDir(), PathStyle: target.BucketInHost}:   false,
	} {
		p, err := Change{Settings: Settings{Config: c}}.apply(Settings{})
		if err != nil || p.Config != c || slices.Contains(p.features(), Feature3) != want {
			t.Errorf("%+v: got %+v with the features %v, %v", c, p.Config, p.features(), err)
		}
	}
}
