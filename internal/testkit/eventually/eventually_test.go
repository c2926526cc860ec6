package eventually_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

func TestWaitEndsWithSuccessOrTheLastError(t *testing.T) {
	errNotYet := errors.New("not yet")
	for name, wait := range map[string]func(try func() error) error{
		"Within": func(try func() error) error { return eventually.Within(time.Minute, try) },
		"Every": func(try func() error) error {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			return eventually.Every(ctx, time.Second, try)
		},
	} {
		for succeedsAfter, want := range map[time.Duration]error{0: nil, 30 * time.Second: nil, time.Hour: errNotYet} {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				err := wait(func() error {
					if time.Since(began) < succeedsAfter {
						return errNotYet
					}
					return nil
				})
				late := time.Since(began) - min(succeedsAfter, time.Minute)
				if !errors.Is(err, want) || late < 0 || late > time.Second {
					t.Errorf("%s with success after %v: %v after %v", name, succeedsAfter, err, time.Since(began))
				}
			})
		}
	}
}
