package top

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"strings"
)

const (
	// maxRows is the number of rows above which a table shrinks to half that size.
	maxRows = 1024
	// rowsPerClient is the minimum average number of rows per client after a table has shrunk.
	rowsPerClient = 4
	// Longer keys, causes and names are truncated. That keeps a response to another member below its limit of 4 MiB.
	maxKeyBytes  = 200
	maxNameBytes = 64
	// crowded is the number of merged rows at which a key prefix counts as crowded. New keys under a crowded prefix are
	// normally counted in the prefix's row instead of getting their own.
	crowded = 4
	// admitOneIn is the sampling rate at which a full table adds rows for cheap calls. Most such calls are counted in a
	// coarser row, but one in admitOneIn gets its own, so that a new hot key or client is still noticed.
	admitOneIn = 128
)

// Client is the sender of a call.
type Client struct {
	User string // empty without authentication, and for connections
	Host string // empty for clients that were merged
}

// parent returns c without its host, or the zero Client if c has no host. A full table merges clients into their
// parents.
func (c Client) parent() Client {
	if c.Host != "" {
		return Client{User: c.User}
	}
	return Client{}
}

// Action describes a client's call, or an open resource such as a watch. All fields are optional.
type Action struct {
	Method string // such as "Put" or "GET /health"
	Cause  string // of a failure or a refusal
	Key    string
	Range  bool // Key is the common prefix of several keys, and may be empty

	// Unserved is set if the call has timed out, or the member was unavailable. A retry is then expected.
	Unserved bool `json:"-"`
}

// SetKey sets a.Key and a.Range. It truncates a long key before it copies it.
func (a *Action) SetKey(key []byte, isRange bool) {
	a.Key, a.Range = string(key[:min(len(key), maxKeyBytes+1)]), isRange
}

// parent returns a more general version of the action, such as one with a shorter key prefix. A full table merges
// actions into their parents.
func (a Action) parent() Action {
	switch {
	case a.Key != "":
		a.Key, a.Range = parentOf(a.Key), true
	case a.Cause != "":
		a.Cause = ""
	default:
		a = Action{}
	}
	return a
}

// Entry is an amount of load to record for a client, such as that of one call.
type Entry struct {
	Client
	Action
	Amounts Amounts
}

// truncate shortens the strings in e. It keeps one byte more than a report shows, so that truncation can be detected.
func (e *Entry) truncate() {
	cut := func(s *string, n int) {
		if len(*s) > n+1 {
			*s = strings.Clone((*s)[:n+1])
		}
	}
	cut(&e.User, maxNameBytes)
	cut(&e.Host, maxNameBytes)
	cut(&e.Method, maxNameBytes)
	cut(&e.Cause, maxKeyBytes)
	cut(&e.Key, maxKeyBytes)
}

// table holds the load statistics of all clients for some period, in at most maxRows rows. The zero value is empty.
//
// A full table discards nothing. It merges its smallest rows into less specific ones, such as a key into its prefix. So
// a row never overstates the load, and a client's total is exact unless there are hundreds of clients.
type table struct {
	accounts map[Client]*account
	last     lastFound[Client, account]
	rows     int
	total    Amounts
	shrunk   bool
}

// account holds the load statistics of one client, with a row for each [Action].
type account struct {
	total  Amounts
	rows   map[Action]*row
	last   lastFound[Action, row]
	merged bool // other clients were merged into this one
}

type row struct {
	amounts Amounts
	merged  int // the number of rows that were merged into this one
}

// lastFound caches the most recent map lookup. Consecutive lookups often use the same key, and comparing a key is
// cheaper than hashing it.
type lastFound[K comparable, V any] struct {
	key   K
	value *V
}

// find returns m[k].
func (l *lastFound[K, V]) find(m map[K]*V, k K) *V {
	if l.value != nil && l.key == k {
		return l.value
	}
	v := m[k]
	if v != nil {
		l.key, l.value = k, v
	}
	return v
}

// getOrAdd returns the element of *m with the key k. It creates the map and the element if necessary.
func getOrAdd[K comparable, V any](m *map[K]*V, k K) *V {
	v := (*m)[k]
	if v == nil {
		if *m == nil {
			*m = map[K]*V{}
		}
		v = new(V)
		(*m)[k] = v
	}
	return v
}

// add records e in the table, scaling its amounts by factor.
//
// Once the table has overflowed, a small call usually goes straight into a broader row, such as the row for its key
// prefix. A row of its own would soon be merged anyway, and skipping it keeps a flood of distinct keys or clients
// cheap.
func (t *table) add(e *Entry, factor float64) {
	t.total.add(&e.Amounts, factor)
	light := t.shrunk && e.Amounts[Calls] <= 1 && e.Amounts.share(&t.total) < 2.0/maxRows && rand.N(admitOneIn) > 0
	a := t.last.find(t.accounts, e.Client)
	if a == nil {
		if a = t.accounts[e.Client.parent()]; a == nil || !a.merged || !light {
			a = getOrAdd(&t.accounts, e.Client)
		}
	}
	a.total.add(&e.Amounts, factor)
	r := a.last.find(a.rows, e.Action)
	if r == nil && light {
		r = a.crowdedPrefix(e.Action)
	}
	if r == nil {
		r = getOrAdd(&a.rows, e.Action)
		t.rows++
	}
	r.amounts.add(&e.Amounts, factor)
	if t.rows > maxRows {
		t.shrink(maxRows / 2)
	}
}

// crowdedPrefix returns the row for the longest crowded prefix of action.Key, or nil. A prefix is crowded if many rows
// have been merged into its row. The threshold is higher for shorter prefixes, which are less informative.
func (a *account) crowdedPrefix(action Action) *row {
	for needed := crowded; action.Key != ""; needed = min(2*needed, maxRows/4) {
		action = action.parent()
		if r := a.last.find(a.rows, action); r != nil && r.merged >= needed {
			return r
		}
	}
	return nil
}

// shrink reduces t to at most n rows. Heavier clients keep more rows.
func (t *table) shrink(n int) {
	if t.rows <= n {
		return
	}
	share := func(a *account) float64 { return a.total.share(&t.total) }
	mergeLightest(t.accounts, n/rowsPerClient, share, Client.parent, func(to, from *account) {
		to.total.add(&from.total, 1)
		to.merged = true
		for action, r := range from.rows {
			getOrAdd(&to.rows, action).amounts.add(&r.amounts, 1)
		}
	})
	t.rows, t.shrunk, t.last.value = 0, true, nil
	for i, c := range lightestFirst(t.accounts, share) {
		a, heavier := c.value, len(t.accounts)-1-i
		limit := (n - t.rows) / (2*heavier + 1)
		share := func(r *row) float64 { return r.amounts.share(&a.total) }
		mergeLightest(a.rows, limit, share, Action.parent, func(to, from *row) {
			to.amounts.add(&from.amounts, 1)
			to.merged += max(1, from.merged)
		})
		a.last.value = nil
		t.rows += len(a.rows)
	}
}

// mergeLightest merges the lightest elements of m into their parents until at most n are left. n must be at least 2.
// All chains of parents must end at the same key.
func mergeLightest[K comparable, V any](m map[K]*V, n int, weight func(*V) float64, parent func(K) K, merge func(to, from *V)) {
	for len(m) > n {
		// Merging an element may add its parent to m, so aim for three quarters of n. Skip elements that have grown
		// during this pass, because they may no longer be among the lightest.
		for _, e := range lightestFirst(m, weight)[:len(m)-n*3/4] {
			if p := parent(e.key); p != e.key && weight(e.value) == e.weight {
				delete(m, e.key)
				merge(getOrAdd(&m, p), e.value)
			}
		}
	}
}

// weighed is an element of a map, with its weight.
type weighed[K, V any] struct {
	key    K
	value  V
	weight float64
}

func lightestFirst[K comparable, V any](m map[K]V, weight func(V) float64) []weighed[K, V] {
	list := make([]weighed[K, V], 0, len(m))
	for k, v := range m {
		list = append(list, weighed[K, V]{k, v, weight(v)})
	}
	slices.SortFunc(list, func(a, b weighed[K, V]) int { return cmp.Compare(a.weight, b.weight) })
	return list
}

func (t *table) addAll(entries []Entry, factor float64) {
	for i := range entries {
		t.add(&entries[i], factor)
	}
}

// entries returns a copy of the rows.
func (t *table) entries() []Entry {
	list := make([]Entry, 0, t.rows)
	for client, a := range t.accounts {
		for action, r := range a.rows {
			list = append(list, Entry{client, action, r.amounts})
		}
	}
	return list
}
