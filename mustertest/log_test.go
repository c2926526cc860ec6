package mustertest_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

// Version 1 of a program saves its log once, when it is released. Each later version replays the file.
func ExampleReplayLog() {
	_ = func(t *testing.T) { // func TestSaveLog, in version 1
		c, stocks := newStockCluster(t, (*stockV1).add)
		c.Start()
		if _, err := stocks["n1"].Submit(t.Context(), "tea"); err != nil {
			t.Fatal(err)
		}
		c.SaveLog(t.Context(), "testdata/v1-log.json")
	}
	_ = func(t *testing.T) { // func TestUpgrade, in version 2
		stock := newStock(t, func(s *stockV2, item string, info typed.Info) (int, error) {
			if s.Items[item]++; info.Version >= 2 { // without this condition, the error names this field
				s.Last = item
			}
			return s.Items[item], nil
		})
		if err := mustertest.ReplayLog(t, "testdata/v1-log.json", stock.Machine()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestReplayLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, path := t.Context(), filepath.Join(t.TempDir(), "testdata", "v1-log.json")
		c, stocks := newStockCluster(t, (*stockV1).add)
		c.Start()
		twice := func(s *stockV1, item string, _ typed.Info) (int, error) { s.Items[item] += 2; return 0, nil }
		for range 2 { // the second log begins with a snapshot
			if _, err := stocks["n1"].Submit(ctx, "tea"); err != nil {
				t.Fatal(err)
			}
			c.SaveLog(ctx, path)
			for want, m := range map[string]statemachine.Machine{
				"<nil>":                     newStock(t, (*stockV1).add).Machine(),
				"differs":                   newStock(t, twice).Machine(),
				"nothing could be compared": struct{ statemachine.Machine }{newStock(t, (*stockV1).add).Machine()},
			} {
				if err := mustertest.ReplayLog(t, path, m); !strings.Contains(fmt.Sprint(err), want) {
					t.Errorf("got %v, want %q", err, want)
				}
			}
			c.SaveSnapshot(ctx, path+".snapshot")
		}
	})
}

type unverifiable struct{ mustertest.Journal }

func (*unverifiable) Check() ([]string, error) {
	return []string{"Password is not saved"}, errors.New("the field Index has no proof")
}

// transcript records the output of a test, instead of failing it.
type transcript struct {
	testing.TB
	errors, logs string
}

func (r *transcript) Errorf(format string, args ...any) { r.errors += fmt.Sprintf(format, args...) }
func (r *transcript) Logf(format string, args ...any)   { r.logs += fmt.Sprintf(format, args...) }

func TestFaultOfACheckerFailsTheTestButNotTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &transcript{TB: t}
		c := mustertest.New(out, mustertest.Options{Machine: func(string) statemachine.Machine { return new(unverifiable) }})
		c.Start("n1")
		if !strings.Contains(out.errors, "Index") || !strings.Contains(out.logs, "Password") {
			t.Errorf("errors %q, logs %q", out.errors, out.logs)
		}
		for range 2 { // before and after the founding
			if why := c.Member("n1").Why(); !strings.Contains(fmt.Sprint(why), "Index has no proof") {
				t.Errorf("got %v", why)
			}
			c.Start()
			c.Ready(t.Context())
		}
	})
}
