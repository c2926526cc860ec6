package top

import "sync"

const (
	// keysPerClient limits how many per-key counters track a client's open resources, such as watches. Further
	// resources are counted by key prefix, using up to keysPerClient more counters.
	keysPerClient = 64
	// maxKeyedHoldings caps per-key tracking: once there are this many [Holding] counters, new ones omit the key.
	maxKeyedHoldings = 4096
	// leasesPerCheck bounds each search for expired leases: it stops after seeing this many leases that still exist.
	leasesPerCheck = 10_000
)

// holdings counts the connections, streams, watches and leases of each client.
type holdings struct {
	mu       sync.Mutex
	byClient map[Client]map[heldKind]*Holding
	n        int                // the number of Holdings
	leases   map[int64]*Holding // by ID; only those that were granted through this member
}

type heldKind struct {
	Action
	measure Measure
}

// Holding counts a client's open resources of one kind, such as its watches of one key.
type Holding struct {
	all    *holdings
	client Client
	kind   heldKind
	count  int
}

// Hold records that a client has opened a connection, stream or watch; m says which. The caller must call
// [Holding.Release] once.
func (r *Recorder) Hold(c Client, a Action, m Measure) *Holding {
	r.held.mu.Lock()
	defer r.held.mu.Unlock()
	return r.held.add(c, heldKind{a, m})
}

func (hs *holdings) add(c Client, kind heldKind) *Holding {
	own := hs.byClient[c]
	if own == nil {
		own = map[heldKind]*Holding{}
		hs.byClient[c] = own
	}
	if kind.Key != "" && own[kind] == nil && len(own) >= keysPerClient {
		kind.Key, kind.Range = prefixOf(kind.Key, prefixLevels), true
	}
	// With keys like /jobs/ID/state, even two-level prefixes use up a client's counters. Fall back to one level:
	// /jobs/.
	if kind.Key != "" && own[kind] == nil && len(own) >= keysPerClient*3/2 {
		kind.Key = prefixOf(kind.Key, 1)
	}
	if kind.Key != "" && own[kind] == nil && (len(own) >= 2*keysPerClient || hs.n >= maxKeyedHoldings) {
		kind.Key, kind.Range = "", true
	}
	h := own[kind]
	if h == nil {
		h = &Holding{all: hs, client: c, kind: kind}
		own[kind] = h
		hs.n++
	}
	h.count++
	return h
}

// Release undoes one call of [Recorder.Hold].
func (h *Holding) Release() {
	h.all.mu.Lock()
	defer h.all.mu.Unlock()
	h.release()
}

func (h *Holding) release() {
	if h.count--; h.count > 0 {
		return
	}
	h.all.n--
	own := h.all.byClient[h.client]
	if delete(own, h.kind); len(own) == 0 {
		delete(h.all.byClient, h.client)
	}
}

// HoldLease attributes the lease to client c for as long as the lease exists in the store.
func (r *Recorder) HoldLease(c Client, id int64) {
	r.held.mu.Lock()
	defer r.held.mu.Unlock()
	if earlier := r.held.leases[id]; earlier != nil { // a client may choose the ID of a lease that has ended
		earlier.release()
	}
	r.held.leases[id] = r.held.add(c, heldKind{Action{Method: "LeaseGrant"}, Leases})
}

// heldNow returns the resources that each client currently holds, such as connections, watches and leases.
func (r *Recorder) heldNow() (entries []Entry) {
	r.source.EachInFlight(func(c Client, bytes int64) {
		entries = append(entries, Entry{Client: c, Amounts: Amounts{Memory: float64(bytes)}})
	})
	r.held.mu.Lock()
	defer r.held.mu.Unlock()
	live := 0
	for id, h := range r.held.leases { // each iteration begins at a random element
		if !r.source.HasLease(id) {
			h.release()
			delete(r.held.leases, id)
		} else if live++; live == leasesPerCheck {
			break
		}
	}
	for client, own := range r.held.byClient {
		for kind, h := range own {
			e, n := Entry{Client: client, Action: kind.Action}, float64(h.count)
			e.Amounts[kind.measure], e.Amounts[Memory] = n, n*measures[kind.measure].memory
			entries = append(entries, e)
		}
	}
	for i := range entries {
		entries[i].truncate()
	}
	return entries
}
