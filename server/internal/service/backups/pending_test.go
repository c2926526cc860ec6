package backups

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/wait"
)

// A verification falls back to the checksum after ENOSPC.
func TestShortageEndsWorkThatTakesSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &backups{disk: func() admin.DiskUsage { return admin.DiskUsage{} }}
		time.AfterFunc(time.Minute, func() { s.cancelWork() })
		err := s.whileSpaceLasts(t.Context(), func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) })
		if !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("the work ends with %v, want %v", err, syscall.ENOSPC)
		}
		if s.cancelWork() {
			t.Error("work that has ended is canceled again")
		}
	})
}

func TestSlowUploadEndsBeforeSpaceRunsOut(t *testing.T) {
	type usage = admin.DiskUsage
	for name, tt := range map[string]struct {
		before, later usage
		want          error
	}{
		"growth with room":     {usage{Quota: 1000, Used: 100}, usage{Quota: 1000, Used: 700}, nil},
		"growth to the quota":  {usage{Quota: 1000, Used: 100}, usage{Quota: 1000, Used: 850}, nil},
		"steady at the quota":  {usage{Quota: 1000, Used: 1010}, usage{Quota: 1000, Used: 1011}, nil},
		"disk fills":           {usage{Total: 1000, Free: 500}, usage{Total: 1000, Free: 90}, errNoSpace},
		"steady on a low disk": {usage{Total: 1000, Free: 90}, usage{Total: 1000, Free: 80}, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			s := &backups{disk: func() usage {
				if time.Since(began) < time.Minute {
					return tt.before
				}
				return tt.later
			}}
			err := s.whileSpaceLasts(t.Context(), func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) })
			if !errors.Is(err, tt.want) {
				t.Errorf("%s: %v, want %v", name, err, tt.want)
			}
		})
	}
}
