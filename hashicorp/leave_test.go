package hashicorp_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/hashicorp"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
)

// Each member votes, but only the founders count for the minimum number of voters.
func TestMemberThatHasJoinedCanLeave(t *testing.T) {
	for _, joiners := range [][]string{{"n4"}, {"n4", "n5"}} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			machine := func(string) statemachine.Machine { return hashicorp.NewMachine(new(kv), nil) }
			c := mustertest.New(t, mustertest.Options{Machine: machine})
			c.Start()
			c.Ready(ctx)
			for _, n := range joiners {
				c.Join(ctx, n)
			}
			time.Sleep(time.Minute)
			if err := c.Member("n4").Leave(ctx); err != nil {
				t.Error(joiners, err)
			}
		})
	}
}
