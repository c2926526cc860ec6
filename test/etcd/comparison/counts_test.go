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
func (c *counts) allow(prefix string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.allowed == nil {
		c.allowed = map[string]int{}
	}
	c.allowed[prefix] += n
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

// results holds the counts of each round of a scenario, by server.
type results [][3]*counts

// measures returns the names of all measures, sorted.
func (r results) measures() []string {
	all := map[string]int{}
	for _, round := range r {
		for _, c := range round {
			maps.Copy(all, c.values)
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// of returns a server's count in each round.
func (r results) of(server int, measure string) (values []int) {
	for _, round := range r {
		values = append(values, round[server].values[measure])
	}
	return values
}

// worse returns the measures in which today's build is worse than etcd or the last release. That means that its best
// round exceeds the other server's worst round by more than the allowance. So a further round can only clear a measure.
func (r results) worse(scenario string) (measures []string) {
	for _, m := range r.measures() {
		best := slices.Min(r.of(today, m)) - r[0][today].allowance(m)
		for _, other := range []int{etcd, release} {
			if best > slices.Max(r.of(other, m)) && !isListed(scenario, m, other) {
				measures = append(measures, m)
				break
			}
		}
	}
	return measures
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
