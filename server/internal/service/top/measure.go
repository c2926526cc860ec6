package top

import (
	"math"
	"slices"
	"time"
)

// Measure is a quantity that is counted for each client, such as its writes or its watches.
type Measure int

// The measures; [Rates] describes them. Members exchange arrays with these indexes, so a new one must be added last.
const (
	Writes Measure = iota
	Reads
	Bytes
	ReadTime // in nanoseconds
	WatchEvents
	Waited // in nanoseconds
	Calls
	Connects
	Failures
	Refusals
	History
	Connections
	Streams
	Watches
	Leases
	Memory
	numMeasures
)

var measures = [numMeasures]struct {
	order string // the value of Query.Sort
	// load is the weight of one unit of this measure in a client's total load. For an operation, such as a write, it is
	// the rough cost in nanoseconds of CPU time. An open resource, such as a watch, weighs at most as much as one call
	// per second. That is enough to rank a client that leaks hundreds of watches above one that writes a little.
	load   float64
	memory float64 // the typical number of bytes that a member needs to hold one
}{
	Writes:      {order: "writes", load: 30_000},
	Reads:       {order: "reads", load: 5000},
	Bytes:       {order: "bytes", load: 5},
	ReadTime:    {order: "read-time", load: 1},
	WatchEvents: {order: "events", load: 2000},
	Waited:      {order: "wait"}, // an effect of load
	Calls:       {order: "calls", load: 20_000},
	Connects:    {order: "connects", load: 200_000},
	Failures:    {order: "failures", load: 50_000},
	Refusals:    {order: "refusals", load: 50_000},
	History:     {order: "history", load: 10},
	Connections: {order: "connections", load: 10_000, memory: 32 << 10},
	Streams:     {order: "streams", load: 5000, memory: 20 << 10},
	Watches:     {order: "watches", load: 4000, memory: 1 << 10},
	Leases:      {order: "leases", load: 4000, memory: 256},
	Memory:      {order: "memory", load: 0.3},
}

// String returns the value of Query.Sort that sorts by m.
func (m Measure) String() string { return measures[m].order }

// Load returns how much one unit of m adds to a row's load, the sort key of [ByLoad].
func (m Measure) Load() float64 { return measures[m].load }

// ByLoad is the default sort order of a [Report]. It is a weighted sum of all measures except the waiting time.
const ByLoad = "load"

// Orders returns the valid values of Query.Sort.
func Orders() []string {
	orders := []string{ByLoad}
	for m := range numMeasures {
		orders = append(orders, m.String())
	}
	slices.Sort(orders)
	return orders
}

// Amounts holds one value for each [Measure].
type Amounts [numMeasures]float64

// add adds b, multiplied by factor, to a.
func (a *Amounts) add(b *Amounts, factor float64) {
	for m := range a {
		a[m] += b[m] * factor
	}
}

// maxWeighedLeases caps the number of leases that count toward a client's load. The memory that leases use is a
// separate part of the load, and is not capped.
const maxWeighedLeases = 1000

// weight computes a row's sort key from its amounts.
func (q Query) weight(a Amounts) (sum float64) {
	if q.Sort == ByLoad {
		// Count only a limited number of leases, and none if the client has disconnected. Leases are cheap and may
		// outlive their client, so they should not push active clients off the top of the list.
		if a[Leases] = min(a[Leases], maxWeighedLeases); a[Connections] == 0 {
			a[Leases] = 0
		}
	}
	for m := range numMeasures {
		switch q.Sort {
		case ByLoad:
			sum += a[m] * m.Load()
		case m.String():
			return a[m]
		}
	}
	return sum
}

// share returns the largest ratio a[m]/total[m] over all measures m.
func (a *Amounts) share(total *Amounts) (largest float64) {
	for m, amount := range a {
		if amount > largest*total[m] {
			largest = amount / total[m]
		}
	}
	return largest
}

// Rates describes the load of clients: their operations per second, and their open resources, such as watches.
type Rates struct {
	Writes      float64 `json:"writes"`       // in calls that have succeeded
	Reads       float64 `json:"reads"`        // in calls that have succeeded
	Bytes       float64 `json:"bytes"`        // of keys and values, received and sent
	ReadTime    float64 `json:"read_seconds"` // spent on reading the store, and on other long work such as hashing
	WatchEvents float64 `json:"watch_events"`
	Waited      float64 `json:"wait_seconds"`            // spent on waiting for other requests
	Calls       float64 `json:"calls,omitempty"`         // gRPC calls, requests on streams, and HTTP requests
	Connects    float64 `json:"connects,omitempty"`      // new connections
	Failures    float64 `json:"failures,omitempty"`      // errors other than refusals
	Refusals    float64 `json:"refusals,omitempty"`      // errors because of a limit or of missing permissions
	History     float64 `json:"history_bytes,omitempty"` // of new versions of keys

	// These fields count open resources, and are not rates.
	Connections float64 `json:"connections,omitempty"`
	Streams     float64 `json:"streams,omitempty"`
	Watches     float64 `json:"watches,omitempty"`
	Leases      float64 `json:"leases,omitempty"`
	Memory      float64 `json:"memory_bytes,omitempty"` // an estimate for the above, and for requests and responses in flight
}

func (r *Rates) fields() [numMeasures]*float64 {
	return [...]*float64{
		&r.Writes, &r.Reads, &r.Bytes, &r.ReadTime, &r.WatchEvents, &r.Waited, &r.Calls, &r.Connects, &r.Failures,
		&r.Refusals, &r.History, &r.Connections, &r.Streams, &r.Watches, &r.Leases, &r.Memory,
	}
}

func newRates(a Amounts) (r Rates) {
	a[ReadTime] /= float64(time.Second)
	a[Waited] /= float64(time.Second)
	for m, field := range r.fields() {
		*field = round(a[m])
	}
	return r
}

// Amounts returns the fields of r as an array indexed by [Measure].
func (r *Rates) Amounts() (a Amounts) {
	for m, field := range r.fields() {
		a[m] = *field
	}
	a[ReadTime] *= float64(time.Second)
	a[Waited] *= float64(time.Second)
	return a
}

// round rounds x to six decimal places, which keeps the JSON short.
func round(x float64) float64 { return math.Round(x*1e6) / 1e6 }
