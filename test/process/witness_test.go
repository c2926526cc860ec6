package process

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// trio is two members with data and a witness, each in its own network namespace.
type trio struct {
	*lan
	members []*member // the last one is the witness
}

func (c trio) number(m *member) int { return slices.Index(c.members, m) + 1 }

// cut drops all packets between two members, until the returned function is called. Clients still reach both.
func (c trio) cut(a, b *member) (repair func()) {
	both := func(verb string, args ...string) {
		for _, link := range [][2]*member{{a, b}, {b, a}} {
			from, to := c.ns(c.number(link[0])), c.addr(c.number(link[1]))
			run(c.t, "ip", append([]string{"-n", from, "neigh", verb, to, "dev", "eth0"}, args...)...)
		}
	}
	both("replace", "lladdr", "02:00:00:00:00:01", "nud", "permanent") // no interface has this address
	return func() { both("del") }
}

// awaitHealthy waits until all three are ready, and each write is on both disks.
func (c trio) awaitHealthy(t *testing.T) {
	t.Helper()
	eventually(t, "all three are connected, and the cluster is not degraded", func() bool {
		return !slices.ContainsFunc(c.members, func(m *member) bool {
			s, err := m.status()
			for _, peer := range s.Members {
				if peer.ID != s.Self.ID && (!peer.Connected || s.Leader == s.Self.ID && !peer.Active) {
					return true
				}
			}
			return err != nil || s.Leader == 0 || s.Degraded != nil
		})
	})
}

// firstWrite calls strike, and returns the time until a put that was sent afterwards is acknowledged. It returns false
// if there is none within the timeout.
func firstWrite(t *testing.T, ms []*member, timeout time.Duration, strike func()) (time.Duration, bool) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var puts sync.WaitGroup
	defer puts.Wait()
	first, struck := make(chan time.Time, 1), make(chan struct{})
	for _, m := range ms {
		c := dial(t, m)
		put(t, c, "pause", "") // connects
		puts.Go(func() {
			for <-struck; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
				puts.Go(func() {
					if _, err := c.Put(ctx, "pause", ""); err == nil {
						select {
						case first <- time.Now():
							cancel()
						default:
						}
					}
				})
			}
		})
	}
	strike()
	began := time.Now()
	close(struck)
	if <-ctx.Done(); len(first) == 0 {
		return 0, false
	}
	return (<-first).Sub(began), true
}

// The witness has a witness token, and can't open any connection, as behind a NAT with one forwarded port.
//
// The test logs the pauses, which depend on the machine's load. The simulator checks their limits.
func TestWitnessThroughEachFailureAndPartition(t *testing.T) {
	depth.Slow(t)
	c := trio{lan: newLAN(t)}
	seeds := fmt.Sprintf("--seeds=%s:2380,%s:2380", c.addr(1), c.addr(2))
	c.members = []*member{c.node(seeds), c.node(seeds), c.node()}
	data, witness, token := c.members[:2], c.members[2], outputOf(t, c.members[0].Program, "token", "new")
	for _, m := range data {
		m.useToken(token)
		m.start()
	}
	ready(t, data...)
	c.forbidDialling(witness, data[0])
	witness.useToken(data[0].commandWithToken("token", "witness", witness.Name, witness.Peer))
	witness.start()
	voters(t, data[0], 3)
	writer, clients := newLightLoad(t, 2, data[0]), newCheckedClients(t, 2, data...)
	writer.add(data[1])

	// A fault gets the leader, the other member with data and the witness, and returns what undoes it.
	type fault struct {
		name   string
		strike func(roles [3]*member) (undo func())
	}
	var faults []fault
	names := []string{"leader", "follower", "witness"}
	for i, name := range names {
		faults = append(faults, fault{"crash of the " + name, func(roles [3]*member) func() {
			roles[i].Kill()
			return func() { roles[i].start() }
		}}, fault{"power cut of the " + name, func(roles [3]*member) func() {
			c.isolate(c.number(roles[i]))
			roles[i].Kill()
			return func() { c.heal(c.number(roles[i])); roles[i].start() }
		}})
	}
	links := [][2]int{{0, 1}, {0, 2}, {1, 2}}
	for set := 1; set < 1<<len(links); set++ {
		var cut [][2]int
		name := "partition"
		for i, link := range links {
			if set>>i&1 == 1 {
				cut, name = append(cut, link), name+" "+names[link[0]]+"-"+names[link[1]]
			}
		}
		faults = append(faults, fault{name, func(roles [3]*member) func() {
			var repairs []func()
			for _, link := range cut {
				repairs = append(repairs, c.cut(roles[link[0]], roles[link[1]]))
			}
			return func() {
				for _, repair := range repairs {
					repair()
				}
			}
		}})
	}

	for i, f := range faults {
		c.awaitHealthy(t)
		l := leader(t, data)
		timeout, noQuorum := patience, i == len(faults)-1 // the last partition separates all three
		if noQuorum {
			timeout = 4 * electionTimeout
		}
		var undo func()
		pause, ok := firstWrite(t, data, timeout, func() { undo = f.strike([3]*member{l, follower(data, l), witness}) })
		if ok == noQuorum {
			t.Fatalf("%s: a write was acknowledged: %v", f.name, ok)
		} else if ok {
			t.Logf("%s: writes paused for %v", f.name, pause.Round(10*time.Millisecond))
		}
		time.Sleep(3 * electionTimeout / 2) // the members notice the fault even if writes go on
		undo()
	}
	c.awaitHealthy(t)
	writer.resumes(time.Now())
	writer.end()
	clients.check()
	same(t, data[0], data[1])
	writer.check(dial(t, data...))
}

// Clients find the members through the member list, and must never be led to the witness.
func TestClientsThatListMembersSkipTheWitness(t *testing.T) {
	t.Parallel()
	ms := founders(t, 3)
	witness := ms[2]
	witness.Flags = append(slices.Clip(witness.Flags), "--witness")
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	c := dial(t, ms...)
	for i := range 20 {
		put(t, c, "key", fmt.Sprint(i))
	}
	retryUnavailable(t, "sync", c.Sync)
	if got := c.Endpoints(); len(got) != 2 || slices.Contains(got, "http://"+witness.Client) {
		t.Errorf("the client has the endpoints %v", got)
	}
}
