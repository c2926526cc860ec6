package comparison

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

var (
	musterFlag  = flag.String("muster", "", "a commit or an absolute path to test instead of this tree")
	releaseFlag = flag.String("release", string(testproc.LastRelease), "the last release, as a commit or an absolute path")
	roundsFlag  = flag.Int("rounds", 5, "in how many rounds a difference must show before a scenario fails")
	allFlag     = flag.Bool("all-counts", false, "play on all three servers, even if their counts can't change the verdict")
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	os.Exit(m.Run())
}

// A scenario is what happens to a cluster and its clients.
type scenario struct {
	name       string
	members    int
	conditions conditions
	play       func(*trial)

	deep  bool // runs only at full depth
	order order
}

// An order says which servers play a scenario at the same time.
type order int

const (
	// todayFirst plays today's build alone, and then the other servers together, if their counts are needed.
	todayFirst order = iota
	// oneByOne is like todayFirst, but the other servers take turns too. It is for scenarios that need the processors.
	oneByOne
	// allAtOnce is for scenarios that end watches or change the leader on every server. The counts of the other servers
	// are then always needed, and playing them later would only take longer.
	allAtOnce
)

// A server is one of the three programs that are compared.
type server struct {
	name string
	kind system.Kind
}

// TestScenarios: today's build is nowhere worse than the better of etcd and the last release.
func TestScenarios(t *testing.T) {
	servers := [...]server{
		etcd:    {"etcd", system.Etcd.Syncing()},
		release: {"release", muster(t, *releaseFlag)},
		today:   {"today", muster(t, *musterFlag)},
	}
	for _, s := range servers {
		if _, err := s.kind.Build(); err != nil { // before any cluster runs, because a compiler would slow it down
			t.Fatal(err)
		}
	}
	if text, required := missingClients(); text != "" && required {
		t.Fatal(text)
	} else if text != "" {
		t.Log(text)
	}
	for _, s := range scenarios() {
		t.Run(s.name, func(t *testing.T) {
			if s.deep && !depth.Full() {
				t.Skip("runs with TEST_DEEP=1")
			}
			s.compare(t, servers)
		})
	}
}

// muster returns the muster that a flag names.
func muster(t *testing.T, name string) system.Kind {
	switch {
	case name == "":
		return system.Muster
	case filepath.IsAbs(name):
		return system.Muster.Program(name)
	}
	return system.Muster.Program(testproc.Release(name).Muster(t))
}

// compare plays the scenario on the servers. It repeats that while today's build is worse, and fails the test if the
// build is still worse after the last round.
func (s scenario) compare(t *testing.T, servers [3]server) {
	var all results
	for round := 1; ; round++ {
		all = append(all, [3]*counts{})
		s.playRound(t, all, servers)
		if t.Failed() {
			return
		}
		worse := all.worse(s.name)
		switch {
		case len(worse) == 0:
			t.Logf("\n%s", all.table(all.measures()))
			return
		case round >= *roundsFlag:
			t.Errorf("today's build is worse in every round:\n%s\nall counts:\n%s", all.table(worse), all.table(all.measures()))
			return
		}
	}
}

// playRound plays the newest round in all, with the servers in the scenario's order.
func (s scenario) playRound(t *testing.T, all results, servers [3]server) {
	if s.order == allAtOnce {
		s.playOn(t, all, servers, append(s.references(all), today)...)
		return
	}
	s.playOn(t, all, servers, today)
	switch {
	case t.Failed():
	case s.order == oneByOne:
		for _, other := range s.references(all) {
			s.playOn(t, all, servers, other)
		}
	default:
		s.playOn(t, all, servers, s.references(all)...)
	}
}

// references returns the servers that must play besides today's build. Without -all-counts, it leaves out a server whose
// further counts can't change the verdict.
func (s scenario) references(all results) []int {
	return slices.DeleteFunc([]int{etcd, release}, func(other int) bool {
		return !*allFlag && !all.mayBeWorse(s.name, other)
	})
}

// playOn plays the scenario on the chosen servers at the same time, and stores their counts in the last round.
func (s scenario) playOn(t *testing.T, all results, servers [3]server, chosen ...int) {
	round, seen := len(all), &all[len(all)-1]
	var wg, starting sync.WaitGroup
	starting.Add(len(chosen))
	for _, i := range chosen {
		seen[i] = new(counts)
		srv, started := servers[i], sync.OnceFunc(starting.Done)
		wg.Go(func() {
			defer started()
			played := false
			t.Run(fmt.Sprint(srv.name, round), func(t *testing.T) {
				played = true
				r := startTrial(t, s, srv.kind, seen[i], func() { started(); starting.Wait() })
				s.play(r)
				r.finish()
			})
			if !played {
				t.Errorf("-run must select whole scenarios, such as %s", t.Name())
			}
		})
	}
	wg.Wait()
}
