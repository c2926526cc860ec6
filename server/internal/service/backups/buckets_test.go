package backups

import (
	"context"
	"sync"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// Buckets maps a location to the target.Target that members get for it.
var Buckets sync.Map

func init() {
	open = func(ctx context.Context, c target.Config, opt target.Options) (target.Target, error) {
		if t, ok := Buckets.Load(c.Location); ok {
			return t.(target.Target), nil
		}
		return target.Open(ctx, c, opt)
	}
}
