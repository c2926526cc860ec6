// Package soak holds the results of the soak test, its schedule of faults, and the rule that finds leaks in its samples.
// The command bench/etcd runs the test, and bench/figures draws it.
package soak

import (
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

// Run is the result of the soak test for one system.
type Run struct {
	About    measure.About `json:"about"`
	System   string        `json:"system"`
	Duration time.Duration `json:"duration_ns"`      // as planned
	Failed   string        `json:"failed,omitempty"` // any failure except growth, which Check finds in the samples
	Faults   []Fault       `json:"faults"`
	Samples  []Sample      `json:"samples"`
}

// Sample describes a cluster at one time.
type Sample struct {
	At   time.Duration `json:"at_ns"`      // since the start of the load
	Data int64         `json:"data_bytes"` // current keys and values, without their history
	Disk int64         `json:"disk_bytes"` // the largest data directory

	// These describe the updates since the previous sample. A failed update counts with the time until it failed.
	P50    float64 `json:"p50_ms"`
	P99    float64 `json:"p99_ms"`
	Errors int     `json:"errors,omitempty"`

	// These are sums over the two members that are never restarted.
	RSS            float64 `json:"rss_bytes"`
	Heap           float64 `json:"heap_bytes"` // tells a leak in Go's heap from a cache outside it
	Descriptors    float64 `json:"descriptors"`
	Goroutines     float64 `json:"goroutines"`
	Uploaders      float64 `json:"uploaders,omitempty"`       // 1 if one of them takes muster's backups
	LogCompactions float64 `json:"log_compactions,omitempty"` // of muster, since the start
}

// Quantity is a number that each sample has.
type Quantity struct {
	Name      string
	Of        func(Sample) float64
	Tolerance float64 // the relative growth that counts as noise
}

// The quantities. Latencies have a wide tolerance, because the speed of a shared machine varies.
var (
	P50         = Quantity{"median latency, ms", func(s Sample) float64 { return s.P50 }, 0.5}
	P99         = Quantity{"p99 latency, ms", func(s Sample) float64 { return s.P99 }, 1}
	Memory      = Quantity{"resident memory, MiB", func(s Sample) float64 { return s.RSS / (1 << 20) }, 0.1}
	Disk        = Quantity{"largest data directory, MiB", func(s Sample) float64 { return float64(s.Disk) / (1 << 20) }, 0.15}
	Descriptors = Quantity{"file descriptors", func(s Sample) float64 { return s.Descriptors }, 0.1}
	Goroutines  = Quantity{"goroutines", func(s Sample) float64 { return s.Goroutines }, 0.02}
	Data        = Quantity{"current keys and values, MiB", func(s Sample) float64 { return float64(s.Data) / (1 << 20) }, 0}
)

// Quantities lists all quantities.
var Quantities = []Quantity{P50, P99, Memory, Disk, Descriptors, Goroutines, Data}
