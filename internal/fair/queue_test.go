package fair

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestPrefix(t *testing.T) {
	for key, want := range map[string]string{
		"":                                     "",
		"/":                                    "",
		"plain":                                "",
		"/plain":                               "",
		"a/b":                                  "a/",
		"/registry/events/":                    "/registry/events/",
		"/registry/events/default/a/b":         "/registry/events/default/",
		"////////":                             "//////",
		"/a/" + strings.Repeat("x", 200) + "/": "/a/",
	} {
		if got := string(Prefix([]byte(key))); got != want {
			t.Errorf("Prefix(%q) = %q, want %q", key, got, want)
		}
	}
}

// Both clients always have requests waiting. The heavy one varies its flow with each request.
func TestShareOfAFlowBesideAFlood(t *testing.T) {
	const leases = "/registry/leases/"
	invented := func(n int) string { return fmt.Sprintf("/%d/", n) }
	for name, c := range map[string]struct {
		heavy func(n int) Flow
		cost  int64
		want  float64
	}{
		"another user on the same host": {func(int) Flow { return Flow{User: "b", Host: "h", Prefix: leases} }, 1, 0.49},
		"expensive requests":            {func(int) Flow { return Flow{User: "b"} }, 100, 0.49},
		"a user on many hosts":          {func(n int) Flow { return Flow{User: "b", Host: fmt.Sprint(n), Conn: n} }, 1, 0.49},
		"a host with many prefixes":     {func(n int) Flow { return Flow{Host: "a", Prefix: invented(n), Conn: n} }, 1, 0.49},
		"the same user with many namespaces": {
			func(n int) Flow { return Flow{User: "a", Prefix: "/registry/events" + invented(n), Conn: n} }, 1, 0.49,
		},
		"the same user with many prefixes": {func(n int) Flow { return Flow{User: "a", Prefix: invented(n), Conn: 1} }, 1, 0.014},
		"another connection":               {func(int) Flow { return Flow{User: "a", Prefix: leases, Conn: 1} }, 1, 0.49},
	} {
		var q Queue[bool]
		add := func(modest bool, n int) {
			if modest {
				q.Add(&Waiter[bool]{Flow: Flow{User: "a", Host: "h", Prefix: leases}, Cost: 1, Value: true})
			} else {
				q.Add(&Waiter[bool]{Flow: c.heavy(n), Cost: c.cost})
			}
		}
		for n := range 1000 {
			add(n >= 998, n)
		}
		served := map[bool]float64{}
		for n := range 10_000 {
			w := q.Serve()
			served[w.Value] += float64(w.Cost)
			add(w.Value, 1000+n)
		}
		if got := served[true] / (served[true] + served[false]); got < c.want || got > 0.51 {
			t.Errorf("%s: the share is %.3f, want %.2f to 0.51", name, got, c.want)
		}
	}
}

func TestNewFlowsDoNotStarveAnExpensiveRequest(t *testing.T) {
	var q Queue[int]
	large := &Waiter[int]{Flow: Flow{Host: "large"}, Cost: 100}
	q.Add(large)
	for n := range 100 {
		q.Add(&Waiter[int]{Flow: Flow{Host: fmt.Sprint(n)}, Cost: 1})
		q.Serve()
	}
	if large.group != nil {
		t.Error("the request still waits after others were served as much as it costs")
	}
}

func TestHeaviestFlowIsNamed(t *testing.T) {
	var q Queue[int]
	for n := range 90 {
		q.Add(&Waiter[int]{Flow: Flow{User: "u", Host: "h", Prefix: fmt.Sprintf("/r/events/%d/", n%30)}, Cost: 1})
	}
	modest := &Waiter[int]{Flow: Flow{User: "u", Host: "g", Prefix: "/r/leases/"}, Cost: 10}
	q.Add(modest)
	if w := q.Waiting(); w.Heaviest != (Flow{User: "u", Host: "h", Prefix: "/r/events/"}) || w.OfHeaviest != 90 || w.Requests != 91 {
		t.Errorf("got %+v", w)
	}
}

func TestQueueKeepsItsWaitersAndNothingElse(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	var q Queue[int]
	var want []*Waiter[int]
	for n := 0; n < 5000 || len(want) > 0; n++ {
		switch step := random.IntN(9); {
		case n < 5000 && (step < 5 || len(want) == 0):
			key := fmt.Appendf(nil, "/%d//%d/a/b", random.IntN(200), random.IntN(2))
			f := Flow{Host: fmt.Sprint(random.IntN(2)), Prefix: string(Prefix(key[:random.IntN(len(key))])), Conn: random.IntN(2)}
			if level, _, _ := q.NewAt(&f); level >= Levels {
				t.Fatalf("%+v is new at level %d", f, level)
			}
			want = append(want, &Waiter[int]{Flow: f, Cost: random.Int64N(9)})
			q.Add(want[len(want)-1])
		case step < 8:
			q.Serve()
		default:
			q.Remove(want[random.IntN(len(want))])
		}
		want = slices.DeleteFunc(want, func(w *Waiter[int]) bool { return w.group == nil })
		all := q.All()
		if q.Len() != len(want) || len(all) != len(want) || len(all) > 0 && all[0] != q.First() {
			t.Fatalf("step %d: %d waiters, %d listed; want %d", n, q.Len(), len(all), len(want))
		}
	}
	if len(q.root.children) > 0 || q.Cost() != 0 {
		t.Errorf("the empty queue has %d groups and the cost %d", len(q.root.children), q.Cost())
	}
}
