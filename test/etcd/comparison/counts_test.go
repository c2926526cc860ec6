package comparison

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
)

// counts holds what went wrong in one trial. The name of a measure has the form "who: what", such as
// "go: ended watches". A lower count is better for every measure. It is safe for concurrent use.
type counts struct {
	mu      sync.Mutex
	values  map[string]int
	allowed map[string]int // by the beginning of a measure's name
	// forbidden holds the beginnings of the measures that must be zero, whatever the other servers count.
	forbidden []string
}

func (c *counts) add(measure string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.values == nil {
		c.values = map[string]int{}
	}
	c.values[measure] += n
}

func (c *counts) atLeastZero(measure string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.values[measure] = max(c.values[measure], 0)
}

// reset forgets all counts.
func (c *counts) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.values)
}

// allow lets today's build exceed the better of the other servers by n, in each measure that begins with prefix.
// It is for counts that depend on chance.
//
// Repeated rounds are not enough for such counts. Of two equal servers, one is worse in all of five rounds with a
// probability of up to 1/252, and a run compares hundreds of counts. Suppose that a count is the number of failures among
// some workers or streams, which fail independently and equally often on both servers. By the binomial distribution, the
// probability is then below one in a million if n is 2 for six of them, or 6 for up to sixty.
func (c *counts) allow(prefix string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.allowed == nil {
		c.allowed = map[string]int{}
	}
	c.allowed[prefix] += n
}

// forbid requires a count of zero from today's build in each measure that begins with prefix. It is for faults that
// the other servers have too.
func (c *counts) forbid(prefix string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forbidden = append(c.forbidden, prefix)
}

func (c *counts) isForbidden(measure string) bool {
	return slices.ContainsFunc(c.forbidden, func(prefix string) bool { return strings.HasPrefix(measure, prefix) })
}

func (c *counts) allowance(measure string) (sum int) {
	for prefix, n := range c.allowed {
		if strings.HasPrefix(measure, prefix) {
			sum += n
		}
	}
	return sum
}

// The indexes of the servers in a round.
const (
	etcd = iota
	release
	today
)

// results holds the counts of each round of a scenario, by server. They are nil if the server has not played.
type results [][3]*counts

// measures returns the names of all measures, sorted.
func (r results) measures() []string {
	all := map[string]int{}
	for _, round := range r {
		for _, c := range round {
			if c != nil {
				maps.Copy(all, c.values)
			}
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// of returns a server's count in each round that it has played.
func (r results) of(server int, measure string) (values []int) {
	for _, round := range r {
		if c := round[server]; c != nil {
			values = append(values, c.values[measure])
		}
	}
	return values
}

// isWorse reports whether the best round of today's build exceeds the other server's worst round by more than the
// allowance. A server that has not played has a count of zero. So a further trial can only clear a measure.
func (r results) isWorse(scenario, measure string, other int) bool {
	best := slices.Min(r.of(today, measure))
	if r[0][today].isForbidden(measure) {
		return best > 0
	}
	best -= r[0][today].allowance(measure)
	return best > slices.Max(append(r.of(other, measure), 0)) && !isListed(scenario, measure, other)
}

// worse returns the measures in which today's build is worse than etcd or the last release.
func (r results) worse(scenario string) []string {
	return slices.DeleteFunc(r.measures(), func(m string) bool {
		return !r.isWorse(scenario, m, etcd) && !r.isWorse(scenario, m, release)
	})
}

// mayBeWorse reports whether today's build can still end up worse than the other server. It ignores forbidden
// measures, which fail the test whatever the other server counts.
func (r results) mayBeWorse(scenario string, other int) bool {
	return r[0][today] == nil || slices.ContainsFunc(r.measures(), func(m string) bool {
		return !r[0][today].isForbidden(m) && r.isWorse(scenario, m, other)
	})
}

// table formats the counts of the measures, with a number for each round.
func (r results) table(measures []string) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "etcd\trelease\ttoday\tallowance\tmeasure")
	for _, m := range measures {
		for server := range r[0] {
			fmt.Fprintf(w, "%s\t", strings.Trim(fmt.Sprint(r.of(server, m)), "[]"))
		}
		fmt.Fprintf(w, "%d\t%s\n", r[0][today].allowance(m), m)
	}
	w.Flush()
	return b.String()
}
