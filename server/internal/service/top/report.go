package top

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/cluster"
)

// Report describes the load of the cluster in the period of a [Query]. Each list begins with its heaviest row.
type Report struct {
	Time     time.Time `json:"time"` // Query.At, or the time of the report
	Members  []Member  `json:"members"`
	Total    Rates     `json:"total"` // of all requests, even if the query restricts the lists
	Prefixes []Row     `json:"prefixes"`
	Users    []Row     `json:"users"`
	Hosts    []Row     `json:"hosts"`
	Keys     []Row     `json:"keys"`
	Methods  []Row     `json:"methods"`
	Causes   []Row     `json:"causes"`            // of failures and refusals
	History  []Point   `json:"history,omitempty"` // of all requests, oldest first
}

// Member describes a cluster member from which a [Report] has requested statistics.
type Member struct {
	ID   cluster.NodeID `json:"id"`
	Name string         `json:"name"`
	Err  string         `json:"err,omitempty"` // why some or all of its requests are missing, such as "did not respond"
}

// Row is the load of one key prefix, user, host, key, method or cause of errors.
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
	// Cause is the commonest cause of the row's failures and refusals. It is safe to print.
	Cause string `json:"cause,omitempty"`
	// Share is the row's part of the total, from 0 to 1, in the measure by which the rows are sorted.
	Share float64 `json:"share"`
	Rates
}

// includes reports whether u matches the filters of q.
func (q Query) includes(u *usage) bool {
	return bytes.HasPrefix(u.Key, []byte(q.Prefix)) &&
		(q.Host == "" || q.Host == string(u.Host)) && (q.User == "" || q.User == string(u.User))
}

// newReport combines the load statistics of several members. It doesn't set Report.Members.
func newReport(activities []activity, q Query) Report {
	var total Amounts
	var withKeys []usage
	prefixes, users, hosts, keys, methods, causes := groups{}, groups{}, groups{}, groups{}, groups{}, groups{}
	for _, a := range activities {
		total.add(&a.Total, 1/a.Seconds)
		for _, u := range a.Usages {
			if !q.includes(&u) {
				continue
			}
			for m := range u.Amounts {
				u.Amounts[m] /= a.Seconds
			}
			hosts.add(string(u.Host), &u)
			if len(u.User) > 0 {
				users.add(string(u.User), &u)
			}
			if u.Method != "" {
				methods.add(u.Method, &u)
			}
			if u.Cause != "" {
				causes.add(u.Cause, &u)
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
	if other := hosts[""]; other != nil {
		other.last = true // each of the merged hosts is light, even if their sum is not
	}
	r := Report{
		Time:     cmp.Or(q.At, time.Now()).UTC(),
		Total:    newRates(total),
		Prefixes: prefixes.rows(q, total, maxKeyBytes),
		Users:    users.rows(q, total, maxNameBytes),
		Hosts:    hosts.rows(q, total, maxNameBytes),
		Keys:     keys.rows(q, total, maxKeyBytes),
		Methods:  methods.rows(q, total, maxNameBytes),
		Causes:   causes.rows(q, total, maxKeyBytes),
	}
	if q.History {
		r.History = mergeHistories(activities)
	}
	return r
}

// group holds the recorded entries that make up one [Row] of a report, and their sums.
type group struct {
	name    string
	usages  []*usage
	amounts Amounts
	last    bool // it is listed after the other groups
}

// groups holds the data for the rows of one list in a [Report], by the name of the row.
type groups map[string]*group

func (gs groups) add(name string, u *usage) {
	g := gs[name]
	if g == nil {
		g = &group{name: name}
		gs[name] = g
	}
	g.usages = append(g.usages, u)
	g.amounts.add(&u.Amounts, 1)
}

// rows returns a [Row] for each of the groups with the highest load. It truncates their names to maxBytes.
func (gs groups) rows(q Query, total Amounts, maxBytes int) []Row {
	list := slices.DeleteFunc(slices.Collect(maps.Values(gs)), func(g *group) bool { return q.weight(g.amounts) == 0 })
	slices.SortFunc(list, func(a, b *group) int {
		return cmp.Or(cmp.Compare(q.weight(b.amounts), q.weight(a.amounts)), cmp.Compare(a.name, b.name))
	})
	if i := slices.IndexFunc(list, func(g *group) bool { return g.last }); i >= 0 {
		list = slices.Concat(list[:i], list[i+1:], list[i:i+1])
	}
	rows := make([]Row, min(len(list), q.Limit))
	for i := range rows {
		g := list[i]
		name := g.name[:min(len(g.name), maxBytes)]
		rows[i] = Row{
			Name:      escape(name),
			Raw:       []byte(name),
			Truncated: name != g.name,
			Client:    escape(g.mainClient(q)),
			Cause:     strings.ReplaceAll(escape(g.mainCause()), `\"`, `"`),
			Share:     round(min(1, q.weight(g.amounts)/q.weight(total))),
			Rates:     newRates(g.amounts),
		}
	}
	return rows
}

// mainClient returns the dominant client of g as "user@host"; see Row.Client. Each part is included only if it accounts
// for more than two thirds of g's load.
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

// mainCause returns the commonest cause of the failures and refusals of g, or "".
func (g *group) mainCause() (main string) {
	counts := map[string]float64{}
	for _, u := range g.usages {
		if u.Cause != "" {
			if counts[u.Cause] += u.Amounts[Failures] + u.Amounts[Refusals]; counts[u.Cause] > counts[main] {
				main = u.Cause
			}
		}
	}
	return main
}

// escape returns s as it is written in a Go string.
func escape(s string) string {
	quoted := strconv.Quote(s)
	return quoted[1 : len(quoted)-1]
}
