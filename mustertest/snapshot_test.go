package mustertest_test

import (
	"flag"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/statemachine"
	"github.com/musterhq/muster/typed"
)

var saveStock = flag.Bool("save-snapshot", false, "write "+stockSnapshot)

const stockSnapshot = "testdata/stock-v1.snapshot"

type stockV1 struct{ Items map[string]int }

func (s *stockV1) add(item string, _ typed.Info) (int, error) {
	s.Items[item]++
	return s.Items[item], nil
}

// stockV2 has a new field.
type stockV2 struct {
	Items map[string]int
	Last  string
}

func (s *stockV2) add(item string, _ typed.Info) (int, error) {
	s.Items[item]++
	s.Last = item
	return s.Items[item], nil
}

// stockList has changed the type of a field, so it can't load the snapshots of stockV1.
type stockList struct{ Items []string }

func (s *stockList) add(item string, _ typed.Info) (int, error) {
	s.Items = append(s.Items, item)
	return len(s.Items), nil
}

func newStock[S any](t *testing.T, apply func(*S, string, typed.Info) (int, error)) *typed.Replica[S, string, int] {
	stock, err := typed.New(apply, nil)
	if err != nil {
		t.Fatal(err)
	}
	return stock
}

func newStockCluster[S any](
	t *testing.T, apply func(*S, string, typed.Info) (int, error),
) (*mustertest.Cluster, map[string]*typed.Replica[S, string, int]) {
	stocks := map[string]*typed.Replica[S, string, int]{}
	return mustertest.New(t, mustertest.Options{
		Machine: func(name string) statemachine.Machine {
			stocks[name] = newStock(t, apply)
			return stocks[name].Machine()
		},
		Start: func(m *mustertest.Member) func() {
			stocks[m.Name].Attach(m.Node)
			return nil
		},
	}), stocks
}

// Version 1 of a program runs this test once, when it is released.
func TestSaveSnapshotOfVersion1(t *testing.T) {
	if !*saveStock {
		t.Skip("needs -save-snapshot")
	}
	synctest.Test(t, func(t *testing.T) {
		c, stocks := newStockCluster(t, (*stockV1).add)
		c.Start()
		if _, err := stocks["n1"].Submit(t.Context(), "tea"); err != nil {
			t.Fatal(err)
		}
		c.SaveSnapshot(t.Context(), stockSnapshot)
	})
}

func TestUpgradeLoadsTheSnapshot(t *testing.T) {
	stock := newStock(t, (*stockV2).add)
	if err := mustertest.LoadSnapshot(t, stockSnapshot, stock.Machine()); err != nil {
		t.Fatal(err)
	}
	var tea int
	stock.ReadStale(func(s *stockV2) { tea = s.Items["tea"] })
	if tea != 1 {
		t.Errorf("got %d, want 1", tea)
	}
}

func TestUpgradeContinuesFromTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, stocks := newStockCluster(t, (*stockV2).add)
		c.RestoreSnapshot(stockSnapshot)
		c.Start()
		if tea, err := stocks["n2"].Submit(t.Context(), "tea"); tea != 2 || err != nil {
			t.Errorf("got %d, %v; want 2", tea, err)
		}
		c.Agree(t.Context())
	})
}

func TestUpgradeWithOtherTypesIsRefused(t *testing.T) {
	if mustertest.LoadSnapshot(t, stockSnapshot, newStock(t, (*stockList).add).Machine()) == nil {
		t.Error("the machine has loaded the snapshot")
	}
	c, _ := newStockCluster(t, (*stockList).add)
	c.RestoreSnapshot(stockSnapshot)
	if _, err := c.TryStart("n1"); err == nil {
		t.Error("the member has started")
	}
}

func TestSnapshotOfAMachineOnDiskInAnotherCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, path := t.Context(), filepath.Join(t.TempDir(), "testdata", "v1.snapshot")
		old := mustertest.New(t, mustertest.Options{Config: func(_ string, c *muster.Config) { c.Cluster = "production" }})
		old.Start()
		if _, err := old.Leader(ctx).Propose(ctx, []byte("x")); err != nil {
			t.Fatal(err)
		}
		old.SaveSnapshot(ctx, path)

		var j mustertest.Journal
		if err := mustertest.LoadSnapshot(t, path, &j); err != nil || j.Count("x") != 1 {
			t.Errorf("loaded %v, %v", j.Commands(), err)
		}
		c := mustertest.New(t, mustertest.Options{Founders: 1})
		c.RestoreSnapshot(path)
		c.Start()
		if j := c.Join(ctx, "n2").Journal(); j.Count("x") != 1 {
			t.Errorf("a new member has %v", j.Commands())
		}
	})
}
