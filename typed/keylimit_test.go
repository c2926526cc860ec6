package typed_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func TestKeyIsRememberedAfterManyOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := typed.New(func(sum *int, n int, _ typed.Info) (int, error) { *sum += n; return *sum, nil }, nil)
		c := mustertest.New(t, mustertest.Options{Founders: 1, Machine: func(string) statemachine.Machine { return r.Machine() }})
		c.Start()
		r.Attach(c.Member("n1").Node)
		order := func() {
			if sum, err := r.SubmitOnce(t.Context(), "order", 1); sum != 1 || err != nil {
				t.Errorf("got %d, %v; want the first result", sum, err)
			}
		}
		order()
		var callers sync.WaitGroup
		for caller := range 1000 {
			callers.Go(func() {
				for i := range 101 {
					if _, err := r.SubmitOnce(t.Context(), fmt.Sprint(caller, " ", i), 0); err != nil {
						t.Error(err)
					}
				}
			})
		}
		callers.Wait()
		order()
	})
}

// wantRefusal checks that a member refuses a new key, and returns the time after which the error promises room.
func (c *listCluster) wantRefusal(ctx context.Context, member string) time.Duration {
	c.t.Helper()
	_, err := c.on[member].SubmitOnce(ctx, "refused", "refused")
	if !errors.Is(err, typed.ErrTooManyKeys) || errors.Is(err, typed.ErrRejected) || errors.Is(err, muster.ErrUnknownOutcome) {
		c.t.Fatalf("%s: got %v, want ErrTooManyKeys", member, err)
	}
	text, after, _ := strings.Cut(err.Error(), "try again in ")
	wait, parseErr := time.ParseDuration(after)
	if parseErr != nil || !strings.Contains(text, "not applied") || !strings.Contains(text, "Options.MaxKeys is") {
		c.t.Fatalf("%s: got %v", member, err)
	}
	return wait
}

func TestFullKeyTableRefusesOnlyNewKeys(t *testing.T) {
	withCluster(t, typed.Options{MaxKeys: 3, KeyWindow: time.Minute}, func(ctx context.Context, c *listCluster) {
		for _, name := range c.Running() {
			c.submit(ctx, name, name, item(name))
		}
		var wait time.Duration
		for _, name := range c.Running() {
			wait = c.wantRefusal(ctx, name)
			c.submit(ctx, name, "n1", "n1")
			c.submit(ctx, name, "", "no key")
			if _, err := c.on[name].SubmitOnce(ctx, "n1", "other"); !errors.Is(err, typed.ErrKeyReused) {
				t.Errorf("got %v", err)
			}
		}
		c.Restart()
		time.Sleep(wait - 10*time.Second) // nothing is submitted meanwhile
		time.Sleep(c.wantRefusal(ctx, "n2"))
		c.wantCount(ctx, "n1", 1)
		c.wantCount(ctx, "refused", 0)
		c.submit(ctx, "n2", "refused", "refused")
		c.Agree(ctx)
	})
}

func TestLaggingMemberNeitherRefusesAKnownKeyNorExceedsTheLimit(t *testing.T) {
	for _, known := range []bool{true, false} {
		withCluster(t, typed.Options{MaxKeys: 2}, func(ctx context.Context, c *listCluster) {
			leader := c.Leader(ctx).Name
			follower := c.Others(leader)[0]
			c.submit(ctx, follower, "a", "a")
			c.Block(leader, follower)
			c.submit(ctx, leader, "b", "b")
			time.AfterFunc(200*time.Millisecond, c.Heal)
			if known {
				c.submit(ctx, follower, "b", "b")
			} else {
				c.wantRefusal(ctx, follower)
			}
			c.wantCount(ctx, "b", 1)
		})
	}
}

// restartWith restarts a member with other options.
func (c *listCluster) restartWith(ctx context.Context, member string, opt typed.Options) {
	c.opt = opt
	if err := c.Member(member).TakeSnapshot(ctx); err != nil {
		c.t.Fatal(err)
	}
	c.Restart(member)
}

func TestMemberWithSmallerLimitEvictsNoKey(t *testing.T) {
	withCluster(t, typed.Options{}, func(ctx context.Context, c *listCluster) {
		c.restartWith(ctx, "n2", typed.Options{MaxKeys: 1})
		c.submit(ctx, "n1", "a", "a")
		c.submit(ctx, "n1", "b", "b")
		c.wantRefusal(ctx, "n2")
		c.submit(ctx, "n2", "a", "a")
		c.wantCount(ctx, "a", 1)
		c.Agree(ctx)
	})
}

func TestMemberWithShorterWindowExpiresNoKeyEarly(t *testing.T) {
	withCluster(t, typed.Options{KeyWindow: 40 * time.Second}, func(ctx context.Context, c *listCluster) {
		submitFor := func(seconds int) {
			for range seconds {
				c.submit(ctx, "n2", time.Now().String(), "other")
				time.Sleep(time.Second)
			}
		}
		c.submit(ctx, "n1", "long", "long")
		c.wantCount(ctx, "long", 1)
		c.restartWith(ctx, "n2", typed.Options{KeyWindow: 8 * time.Second})
		submitFor(35)
		c.submit(ctx, "n1", "long", "long")
		c.wantCount(ctx, "long", 1)

		// The shorter window applies once the last key with the longer one has expired.
		submitFor(20)
		c.submit(ctx, "n2", "short", "short")
		submitFor(12)
		c.submit(ctx, "n2", "short", "short")
		c.wantCount(ctx, "short", 2)
		c.Agree(ctx)
	})
}
