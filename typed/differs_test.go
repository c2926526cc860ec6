package typed_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

func TestMemberThatDiffersAnswersOnlyStaleReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := map[string]*typed.Replica[int, int, int]{}
		c := mustertest.New(t, mustertest.Options{
			Config: func(_ string, cfg *muster.Config) { cfg.HashInterval = time.Second },
			Machine: func(name string) statemachine.Machine {
				on[name], _ = typed.New(func(sum *int, n int, _ typed.Info) (int, error) {
					if *sum += n; n == 3 && name == "n3" {
						*sum = 1000
					} else if n == 0 {
						*sum = 0
					}
					return *sum, nil
				}, nil)
				return on[name].Machine()
			},
			Start: func(m *mustertest.Member) func() { on[m.Name].Attach(m.Node); return nil },
		})
		c.Start()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		c.Ready(ctx)
		wantRefusal := func(name string, call func(context.Context) error) {
			err := callFor(ctx, 10*time.Second, call)
			if !errors.Is(err, muster.ErrStateDiffers) || errors.Is(err, muster.ErrUnknownOutcome) || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: got %v, want ErrStateDiffers", name, err)
			}
		}
		wantRefusals := func() {
			r := on["n3"]
			for name, call := range callsOf(r, 3) { // the member knows the key of SubmitOnce
				wantRefusal(name, call)
			}
			wantRefusal("Wait at once", func(ctx context.Context) error { return r.Wait(ctx, func(*int) bool { return true }) })
			for change, err := range r.Changes(ctx, func(*int) { t.Error("Changes has shown the state") }) {
				if err == nil {
					t.Fatalf("got %+v", change)
				}
			}
		}

		var blocked sync.WaitGroup // no command follows that could wake these calls
		for _, name := range []string{"Wait", "Changes"} {
			blocked.Go(func() { wantRefusal("blocked "+name, callsOf(on["n3"], 3)[name]) })
		}
		if _, err := on["n3"].SubmitOnce(ctx, "key", 3); err != nil {
			t.Fatal(err)
		}
		blocked.Wait()
		wantRefusals()
		on["n3"].ReadStale(func(sum *int) {
			if *sum != 1000 {
				t.Errorf("ReadStale: got %d", *sum)
			}
		})
		c.Isolate("n3")
		wantRefusals()
		c.Heal()
		c.Restart("n3")
		wantRefusals()
		if sum, err := on["n1"].Submit(ctx, 1); sum != 4 || err != nil {
			t.Errorf("got %d, %v; a refused command was applied", sum, err)
		}

		if _, err := on["n1"].Submit(ctx, 0); err != nil {
			t.Fatal(err)
		}
		c.Until(ctx, "n3 agrees again", func() bool { return on["n3"].Read(ctx, func(*int) {}) == nil })
		if err := on["n3"].Wait(ctx, func(sum *int) bool { return *sum == 0 }); err != nil {
			t.Error(err)
		}
	})
}
