package measure

import (
	"slices"
	"time"
)

// Window holds the results of one measurement of one system.
type Window struct {
	Ops        int     `json:"ops"`
	PerSecond  float64 `json:"per_second"`
	P50        float64 `json:"p50_ms"`
	P99        float64 `json:"p99_ms"`
	P999       float64 `json:"p999_ms"`
	Max        float64 `json:"max_ms"`
	CPUPerOp   float64 `json:"cpu_us_per_op"`             // of the serving processes, all together
	OwnCPU     float64 `json:"own_cpu_us_per_op"`         // of the process that made the load
	RSS        int64   `json:"rss_bytes"`                 // of the serving processes, all together: at the end, or from SampleRSS
	Anonymous  int64   `json:"anonymous_bytes,omitempty"` // the part of RSS that no file backs
	PeakRSS    int64   `json:"peak_rss_bytes,omitempty"`  // the highest RSS during the window; 0: not measured
	Allocs     float64 `json:"allocs_per_op,omitempty"`   // heap allocations of the serving processes; 0: not measured
	Snapshots  []int   `json:"snapshots,omitempty"`       // how many snapshots each member took during the window
	Seconds    float64 `json:"seconds"`
	Errors     int     `json:"errors"`
	FirstError string  `json:"first_error,omitempty"`

	// The following fields are zero if the benchmark does not measure them.
	CPUSeconds  float64 `json:"cpu_seconds,omitempty"`       // of the serving processes, all together
	DeviceBytes int64   `json:"device_bytes,omitempty"`      // written to the device, by any process
	WriteBytes  int64   `json:"write_bytes,omitempty"`       // of the serving processes; see DirtiedBytes
	StoredBytes int64   `json:"stored_bytes,omitempty"`      // of values, if the systems store different amounts
	MemberPeak  int64   `json:"member_peak_bytes,omitempty"` // the highest RSS of one serving process
	MemberDisk  int64   `json:"member_disk_bytes,omitempty"` // the largest data directory, when the window closed

	// The member that joins a large store. The fields above include it.
	JoinerCPUSeconds float64 `json:"joiner_cpu_seconds,omitempty"`
	JoinerPeak       int64   `json:"joiner_peak_bytes,omitempty"`
	FirstPeak        int64   `json:"first_peak_bytes,omitempty"` // of the member that was there before

	Space *Space `json:"space,omitempty"` // after the compaction of a large store

	// Flood is the request rate, per second, of a second client that sends as fast as it can.
	Flood      float64 `json:"flood_per_second,omitempty"`
	FloodAlone float64 `json:"flood_alone_per_second,omitempty"` // without the measured client

	// The work of a Kubernetes control plane.
	Rollouts int   `json:"rollouts,omitempty"`
	Writes   int64 `json:"writes,omitempty"` // new revisions of the store
}

// Space says how much space a member has freed after a compaction. Times count from the request for the compaction.
type Space struct {
	Left  int64     `json:"left_bytes"` // the expected size of the data that was not compacted, at the end
	InUse Shrinking `json:"in_use"`     // the size in use that the member reports
	Disk  Shrinking `json:"disk"`       // the data directory, without the Raft log and muster's reserve
}

// Shrinking describes a size that a compaction should reduce.
type Shrinking struct {
	Before  int64   `json:"before_bytes"`
	After   int64   `json:"after_bytes"`
	Seconds float64 `json:"seconds"` // until the size was close to Space.Left; 0 if it never was
}

// Latencies computes the statistics of a measurement window from its length and its operations' latencies.
func Latencies(took []time.Duration, length time.Duration) Window {
	return collect([]worker{{took: took}}, edges{length: length})
}

func collect(workers []worker, e edges) Window {
	w := Window{Seconds: e.length.Seconds(), RSS: e.after.RSS, Anonymous: e.after.Anonymous}
	var took []time.Duration
	for i := range workers {
		took = append(took, workers[i].took...)
		w.Errors += workers[i].errors
		if w.FirstError == "" {
			w.FirstError = workers[i].firstErr
		}
	}
	w.Ops = len(took)
	if w.Ops == 0 {
		return w
	}
	slices.Sort(took)
	w.PerSecond = float64(w.Ops) / w.Seconds
	w.P50 = millis(quantile(took, 0.50))
	w.P99 = millis(quantile(took, 0.99))
	w.P999 = millis(quantile(took, 0.999))
	w.Max = millis(took[len(took)-1])
	w.CPUPerOp = float64((e.after.CPU - e.before.CPU).Microseconds()) / float64(w.Ops)
	w.OwnCPU = float64((e.ownCPUAfter - e.ownCPUBefore).Microseconds()) / float64(w.Ops)
	return w
}

// quantile returns the q-quantile of sorted by the nearest-rank method. sorted must not
// be empty.
func quantile(sorted []time.Duration, q float64) time.Duration {
	rank := int(q * float64(len(sorted)))
	if float64(rank) < q*float64(len(sorted)) {
		rank++
	}
	return sorted[max(rank, 1)-1]
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
