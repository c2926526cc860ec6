package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Puts that were sent before the election never return. They must not lengthen the pause.
func TestPauseEndsWithTheFirstPutAfterTheElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		elected := time.Now().Add(203 * time.Millisecond)
		resumed, err := firstSuccess(t.Context(), func(ctx context.Context) error {
			if time.Now().Before(elected) {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if late := resumed.Sub(elected); err != nil || late < 0 || late > probeInterval {
			t.Errorf("the pause ended %v after the election, with the error %v", late, err)
		}
	})
}
