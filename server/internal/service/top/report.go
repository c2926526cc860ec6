package top

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/cluster"
)

// Report describes the load of the cluster in the last three to four seconds. Each list begins with its heaviest row.
type Report struct {
	Members  []Member `json:"members"`
	Total    Rates    `json:"total"` // of all requests, regardless of Query.Prefix; unlike the rows, it is not sampled
	Prefixes []Row    `json:"prefixes"`
	Users    []Row    `json:"users"`
	Hosts    []Row    `json:"hosts"`
	Keys     []Row    `json:"keys"`
	History  []Point  `json:"history,omitempty"` // of all requests, oldest first
}

// Member is a member that was asked for its requests.
type Member struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	Err  string         `json:"err,omitempty"` // why its requests are missing, such as "did not respond"
}

// Row is the load of one prefix, user, host or key.
type Row struct {
	// Name is escaped as in a Go string, so that it is safe to print.
	Name string `json:"name"`
	// Raw is the name without escapes.
	Raw []byte `json:"name_base64"`
	// Truncated is set if the name was too long. The row then counts all long names that begin with Raw.
	Truncated bool `json:"truncated,omitempty"`
	// Client is the client that causes most of the row's load, as "user@host", "user" or "host". It is escaped like Name.
	// It is empty if there is no such client. A user or host that equals the row's name is left out.
	Client string `json:"client,omitempty"`
	// Share is the row's part of the total, from 0 to 1, in the measure by which the rows are sorted.
	Share float64 `json:"share"`
	Rates
}

// Rates are amounts per second.
type Rates struct {
	Writes      float64 `json:"writes"`
	Reads       float64 `json:"reads"`
	Bytes       float64 `json:"bytes"`        // of keys and values, received and sent
	ReadTime    float64 `json:"read_seconds"` // spent on reading the store
	WatchEvents float64 `json:"watch_events"`
	Waited      float64 `json:"wait_seconds"` // spent on waiting for other requests
}

func newRates(a amounts) Rates {
	return Rates{
		Writes:      round(a[writes]),
		Reads:       round(a[reads]),
		Bytes:       round(a[dataBytes]),
		ReadTime:    round(a[readNanos] / 1e9),
		WatchEvents: round(a[watchEvents]),
		Waited:      round(a[waitNanos] / 1e9),
	}
}

// round rounds x to six decimal places, which keeps the JSON short.
func round(x float64) float64 { return math.Round(x*1e6) / 1e6 }

// ByLoad is the default order of rows. It combines all measures except for waiting, which is an effect of load.
const ByLoad = "load"

// orders has the weight of each measure for each order. Those of ByLoad are rough costs in nanoseconds of CPU time.
var orders = map[string]amounts{
	ByLoad:      {writes: 50_000, reads: 25_000, dataBytes: 5, readNanos: 1, watchEvents: 2000},
	"writes":    {writes: 1},
	"reads":     {reads: 1},
	"bytes":     {dataBytes: 1},
	"read-time": {readNanos: 1},
	"events":    {watchEvents: 1},
	"wait":      {waitNanos: 1},
}

// Orders returns the valid values of Query.Sort.
func Orders() []string { return slices.Sorted(maps.Keys(orders)) }

// weight returns the number by which a row with the amounts a is sorted.
func (q Query) weight(a amounts) (sum float64) {
	for m, factor := range orders[q.Sort] {
		sum += a[m] * factor
	}
	return sum
}

// minSamples is the number of sampled requests from which the load of a single key is estimated. If a million keys are
// written once each, the few in the sample represent all the others, and would look like hot keys.
const minSamples = 5

// newReport combines the activities of several members. It doesn't set Report.Members.
func newReport(activities []activity, q Query) Report {
	var total amounts
	var withKeys []usage
	prefixes, users, hosts, keys := groups{}, groups{}, groups{}, groups{}
	for _, a := range activities {
		total.add(a.Total, 1/a.Seconds)
		for _, u := range a.Usages {
			if !bytes.HasPrefix(u.Key, []byte(q.Prefix)) {
				continue
			}
			for m := range u.Amounts {
				u.Amounts[m] /= a.Seconds
			}
			hosts.add(string(u.Host), &u)
			if len(u.User) > 0 {
				users.add(string(u.User), &u)
			}
			if len(u.Key) > 0 && !u.Range {
				keys.add(string(u.Key), &u)
			}
			if len(u.Key) > 0 || u.Range {
				withKeys = append(withKeys, u)
			}
		}
	}
	for i, prefix := range choosePrefixes(withKeys, q.Prefix, q.weight) {
		prefixes.add(prefix, &withKeys[i])
	}
	keys.dropUnreliable()
	r := Report{
		Total:    newRates(total),
		Prefixes: prefixes.rows(q, total, maxKeyBytes),
		Users:    users.rows(q, total, maxNameBytes),
		Hosts:    hosts.rows(q, total, maxNameBytes),
		Keys:     keys.rows(q, total, maxKeyBytes),
	}
	if q.History {
		r.History = mergeHistories(activities)
	}
	return r
}

// group holds the usages of one row, and their sums.
type group struct {
	name             string
	usages           []*usage
	amounts, samples amounts
}

// groups holds the groups of one list, by name.
type groups map[string]*group

func (gs groups) add(name string, u *usage) {
	g := gs[name]
	if g == nil {
		g = &group{name: name}
		gs[name] = g
	}
	g.usages = append(g.usages, u)
	g.amounts.add(u.Amounts, 1)
	g.samples.add(u.Samples, 1)
}

// dropUnreliable sets the amounts to zero that are estimated from fewer than minSamples requests.
func (gs groups) dropUnreliable() {
	for _, g := range gs {
		for m, n := range g.samples {
			if n < minSamples {
				g.amounts[m] = 0
			}
		}
	}
}

// rows returns the heaviest groups. It truncates their names to maxBytes.
func (gs groups) rows(q Query, total amounts, maxBytes int) []Row {
	list := slices.DeleteFunc(slices.Collect(maps.Values(gs)), func(g *group) bool { return q.weight(g.amounts) == 0 })
	slices.SortFunc(list, func(a, b *group) int {
		return cmp.Or(cmp.Compare(q.weight(b.amounts), q.weight(a.amounts)), cmp.Compare(a.name, b.name))
	})
	rows := make([]Row, min(len(list), q.Limit))
	for i := range rows {
		g := list[i]
		name := g.name[:min(len(g.name), maxBytes)]
		rows[i] = Row{
			Name:      escape(name),
			Raw:       []byte(name),
			Truncated: name != g.name,
			Client:    escape(g.mainClient(q)),
			Share:     round(min(1, q.weight(g.amounts)/q.weight(total))),
			Rates:     newRates(g.amounts),
		}
	}
	return rows
}

// mainClient returns the user and the host that each cause more than two thirds of the load of g; see Row.Client.
func (g *group) mainClient(q Query) string {
	users, hosts, sum := map[string]float64{}, map[string]float64{}, 0.0
	for _, u := range g.usages {
		w := q.weight(u.Amounts)
		users[string(u.User)] += w
		hosts[string(u.Host)] += w
		sum += w
	}
	var parts []string
	for _, weights := range []map[string]float64{users, hosts} {
		for name, w := range weights {
			if name != "" && name != g.name && w > sum*2/3 {
				parts = append(parts, name)
			}
		}
	}
	return strings.Join(parts, "@")
}

// escape returns s as it is written in a Go string.
func escape(s string) string {
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}
