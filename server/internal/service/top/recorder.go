package top

import (
	"container/heap"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

const (
	// windowSeconds is the number of seconds for which samples are kept, including the current second.
	windowSeconds = 4
	// sampleSize is the number of requests that are kept for each second and each measure.
	sampleSize = 256
	// Longer keys and names are truncated. These limits also keep an activity below the 4 MiB that a member can send.
	maxKeyBytes  = 200
	maxNameBytes = 64
)

// The measures of load. Members exchange arrays with these indexes, so a new measure must be added at the end.
const (
	writes = iota
	reads
	dataBytes
	readNanos
	watchEvents
	waitNanos
	numMeasures
)

// amounts has a number for each measure.
type amounts [numMeasures]float64

// add adds b, multiplied by factor, to a.
func (a *amounts) add(b amounts, factor float64) {
	for m := range a {
		a[m] += b[m] * factor
	}
}

// Host is the host of a client. Only one field is set. An IP address is formatted only if its request is sampled.
type Host struct {
	IP   netip.Addr
	Name string
}

// Request describes a request that has ended, or an event that was sent to watches.
type Request struct {
	User  string // empty without authentication
	Host  Host
	Key   []byte // empty if the request is not about keys
	Range bool   // Key is the common prefix of several keys, and may be empty

	Writes, Reads, Bytes, WatchEvents int
	ReadTime, Waited                  time.Duration

	// Start is when the request arrived. It is needed only for reads and writes.
	Start time.Time
	// Others is the number of further events in a batch, if the caller records one random event for the whole batch.
	Others int
}

// Recorder records the requests of one member. It has no goroutine or timer. Its methods may be called concurrently.
type Recorder struct {
	epoch time.Time // seconds and steps are numbered from here

	mu      sync.Mutex
	random  *rand.Rand
	seconds [windowSeconds]second  // a ring
	steps   [historySteps + 1]step // a ring, which includes the current step
}

// second holds the requests that ended in one second.
type second struct {
	number  int
	samples [numMeasures]sample
}

// NewRecorder returns an empty Recorder.
func NewRecorder() *Recorder {
	// Steps begin at the same time on members whose clocks agree. Time.Truncate would drop the monotonic clock.
	now := time.Now()
	return &Recorder{
		epoch:  now.Add(-time.Duration(now.UnixNano()) % stepLength),
		random: rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
	}
}

// Record records a request. It keeps no reference to req, and allocates only until its buffers have their full size.
func (r *Recorder) Record(req *Request) {
	used := amounts{
		writes:      float64(req.Writes),
		reads:       float64(req.Reads),
		dataBytes:   float64(req.Bytes),
		readNanos:   float64(req.ReadTime),
		watchEvents: float64(req.WatchEvents),
		waitNanos:   float64(req.Waited),
	}
	now := time.Since(r.epoch)
	r.mu.Lock()
	defer r.mu.Unlock()
	sec, step := r.second(int(now/time.Second)), r.step(int(now/stepLength))
	if req.Writes > 0 {
		step.Writes.observe(now - req.Start.Sub(r.epoch))
	} else if req.Reads > 0 {
		step.Reads.observe(now - req.Start.Sub(r.epoch))
	}
	// All measures use the same random number, so that their samples tend to keep the same requests.
	boost := 1 / (1 - r.random.Float64())
	for m, amount := range &used {
		if amount > 0 {
			amount *= float64(1 + req.Others)
			step.Total[m] += amount
			sec.samples[m].offer(req, amount, amount*boost)
		}
	}
}

// second returns the slot for a second, and empties it if it holds an earlier second. r.mu must be held.
func (r *Recorder) second(number int) *second {
	s := &r.seconds[number%len(r.seconds)]
	if s.number < number {
		s.number = number
		for m := range s.samples {
			s.samples[m] = sample{kept: s.samples[m].kept[:0]}
		}
	}
	return s
}

// sample is a weighted random sample of requests, for one measure. It uses priority sampling: the priority of a request
// is its amount divided by a random number in (0, 1], and the requests with the highest priorities are kept. A request
// whose amount reaches the threshold is always kept. The smaller ones in the sample also represent those that were dropped.
type sample struct {
	kept      byPriority // a heap once it has sampleSize elements
	threshold float64    // the highest priority of a request that was dropped
	total     float64    // of all requests
}

// sampled is a request in a sample.
type sampled struct {
	priority, amount float64
	user, host, key  []byte // the buffers are reused
	isRange          bool
	hasOthers        bool // see Request.Others
}

// offer adds a request to the sample if its priority is high enough.
func (s *sample) offer(req *Request, amount, priority float64) {
	s.total += amount
	switch n := len(s.kept); {
	case priority <= s.threshold:
	case n < sampleSize:
		if s.kept == nil {
			s.kept = make(byPriority, 0, sampleSize)
		}
		if s.kept = s.kept[:n+1]; s.kept[n] == nil {
			s.kept[n] = new(sampled)
		}
		s.kept[n].set(req, amount, priority)
		if len(s.kept) == sampleSize {
			heap.Init(&s.kept)
		}
	case priority <= s.kept[0].priority:
		s.threshold = priority
	default:
		s.threshold = s.kept[0].priority
		s.kept[0].set(req, amount, priority)
		heap.Fix(&s.kept, 0)
	}
}

// estimates yields the requests of s, each with the amount that it represents. These amounts add up to s.total.
func (s *sample) estimates(yield func(*sampled, float64) bool) {
	rest, small := s.total, 0.0
	for _, req := range s.kept {
		if req.amount >= s.threshold {
			rest -= req.amount
		} else {
			small++
		}
	}
	for _, req := range s.kept {
		estimate := req.amount
		if req.amount < s.threshold {
			estimate = rest / small
		}
		if !yield(req, estimate) {
			return
		}
	}
}

// set copies req to s. It keeps one byte more of each name than a report shows, so that truncation can be detected.
func (s *sampled) set(req *Request, amount, priority float64) {
	s.priority, s.amount, s.isRange, s.hasOthers = priority, amount, req.Range, req.Others > 0
	s.user = append(s.user[:0], req.User[:min(len(req.User), maxNameBytes+1)]...)
	s.host = append(req.Host.IP.AppendTo(s.host[:0]), req.Host.Name[:min(len(req.Host.Name), maxNameBytes+1)]...)
	s.key = append(s.key[:0], req.Key[:min(len(req.Key), maxKeyBytes+1)]...)
}

// byPriority implements heap.Interface for a heap of a fixed size, with the lowest priority first.
type byPriority []*sampled

func (h byPriority) Len() int           { return len(h) }
func (h byPriority) Less(i, j int) bool { return h[i].priority < h[j].priority }
func (h byPriority) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (byPriority) Push(any)             { panic("top: the heap has a fixed size") }
func (byPriority) Pop() any             { panic("top: the heap has a fixed size") }

// activity is what one member has recorded. Members send it to each other as JSON.
type activity struct {
	Seconds float64 // the period that Total and Usages cover
	Total   amounts
	Usages  []usage
	History []step // the completed steps, newest first
}

// usage is the estimated load that one client has caused with one key or range.
type usage struct {
	User, Host, Key []byte `json:",omitempty"`
	Range           bool   `json:",omitempty"`
	Amounts         amounts
	// Samples is the number of sampled requests behind each amount. A request that represents only itself counts as
	// minSamples, because its amount is exact.
	Samples amounts
}

// activity returns a copy of what r has recorded.
func (r *Recorder) activity() activity {
	now := time.Since(r.epoch)
	a := activity{Seconds: windowSeconds - 1 + (now % time.Second).Seconds(), History: r.history(now)}
	type source struct {
		user, host, key string
		isRange         bool
	}
	indexes := map[source]int{}
	add := func(m int, s *sampled, estimate float64) {
		i, ok := indexes[source{string(s.user), string(s.host), string(s.key), s.isRange}]
		if !ok {
			from := source{string(s.user), string(s.host), string(s.key), s.isRange}
			i, indexes[from] = len(a.Usages), len(a.Usages)
			a.Usages = append(a.Usages, usage{User: []byte(from.user), Host: []byte(from.host), Key: []byte(from.key), Range: s.isRange})
		}
		u := &a.Usages[i]
		u.Amounts[m] += estimate
		if estimate == s.amount && !s.hasOthers {
			u.Samples[m] += minSamples
		} else {
			u.Samples[m]++
		}
	}
	current := int(now / time.Second)
	for number := max(0, current-windowSeconds+1); number <= current; number++ {
		for m := range numMeasures {
			r.mu.Lock() // for one sample at a time, because requests wait meanwhile
			if sec := r.second(number); sec.number == number {
				a.Total[m] += sec.samples[m].total
				for s, estimate := range sec.samples[m].estimates {
					add(m, s, estimate)
				}
			}
			r.mu.Unlock()
		}
	}
	return a
}
