package discoverytest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// run tracks one call of the provider's Find method during a test.
type run struct {
	t      *testing.T
	cancel context.CancelFunc
	done   chan struct{} // closed when Find has returned
	mark   string        // label of its goroutines in the profile

	inReport atomic.Int32 // number of running calls of report
	returned atomic.Bool

	mu      sync.Mutex
	found   []string // addresses of the last report without an error
	errs    int      // number of reports with an error
	reports int
	changed chan struct{} // closed and replaced at each report
}

var runs atomic.Int64

// start calls the provider's Find. Its context ends when ctx does, or when the test calls run.end.
func start(ctx context.Context, t *testing.T, s Subject) *run {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	r := &run{t: t, cancel: cancel, done: make(chan struct{}), mark: fmt.Sprintf("find-%d", runs.Add(1)), changed: make(chan struct{})}
	// Run Find with a pprof label. New goroutines inherit the label, which identifies leaked goroutines later.
	go pprof.Do(ctx, pprof.Labels("discoverytest", r.mark), func(ctx context.Context) {
		defer close(r.done)
		defer r.returned.Store(true)
		s.Provider.Find(ctx, cmp.Or(s.Self, "127.0.0.1:2380"), r.report)
	})
	t.Cleanup(func() { cancel(); <-r.done })
	return r
}

func (r *run) report(addrs []string, err error) {
	if r.inReport.Add(1) != 1 {
		r.t.Error("report was called while another call of it ran")
	}
	if r.returned.Load() {
		r.t.Error("report was called after Find had returned")
	}
	r.check(addrs, err)
	r.mu.Lock()
	r.reports++
	if err != nil {
		r.errs++
	} else {
		r.found = slices.Clone(addrs)
	}
	close(r.changed)
	r.changed = make(chan struct{})
	r.mu.Unlock()
	r.inReport.Add(-1)
}

// check validates one result that the provider has passed to its report callback.
func (r *run) check(addrs []string, err error) {
	if err != nil {
		if len(addrs) > 0 {
			r.t.Errorf("report has addresses %v with the error %q: report the addresses first, in a separate call", addrs, err)
		}
		if err.Error() == "" {
			r.t.Error("report has an error without a text")
		}
		return
	}
	seen := map[string]bool{}
	for _, a := range addrs {
		if seen[a] {
			r.t.Errorf("report has %q twice", a)
		}
		seen[a] = true
		host, port, err := net.SplitHostPort(a)
		if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || host == "" || portErr != nil || n == 0 {
			r.t.Errorf("report has %q, which is not host:port", a)
		}
	}
}

// until waits for ok to return true, rechecking whenever the provider reports a result. It calls ok with mu held.
func (r *run) until(what string, ok func() bool) {
	r.t.Helper()
	limit := time.After(Patience)
	for {
		r.mu.Lock()
		good, changed := ok(), r.changed
		r.mu.Unlock()
		if good {
			return
		}
		select {
		case <-changed:
		case <-r.done:
			r.t.Fatalf("Find returned before its context ended; %s", what)
		case <-limit:
			r.mu.Lock()
			defer r.mu.Unlock()
			r.t.Fatalf("timed out after %v: %s; last found %v, %d errors", Patience, what, r.found, r.errs)
		}
	}
}

// untilFound waits until the provider's latest result contains all wanted addresses.
func (r *run) untilFound(want []string) {
	r.t.Helper()
	r.until(fmt.Sprintf("want the addresses %v", want), func() bool {
		missing := slices.ContainsFunc(want, func(w string) bool { return !slices.Contains(r.found, w) })
		return r.reports > 0 && !missing
	})
}

// mend repairs the provider's source of addresses, and waits for a new report with all
// addresses in s.Want.
func (r *run) mend(s Subject) {
	r.t.Helper()
	r.mu.Lock()
	r.found, r.reports = nil, 0
	r.mu.Unlock()
	s.Mend()
	r.untilFound(s.Want)
}

// end cancels the context, and checks that Find returns and leaks no goroutines.
func (r *run) end() {
	r.t.Helper()
	r.cancel()
	select {
	case <-r.done:
	case <-time.After(Patience):
		r.t.Fatalf("Find has not returned %v after its context ended", Patience)
	}
	r.mu.Lock()
	before := r.reports
	r.mu.Unlock()
	r.checkNoGoroutines()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reports != before {
		r.t.Error("report was called after Find had returned")
	}
}

// checkNoGoroutines fails if a goroutine of Find is still there after some seconds.
func (r *run) checkNoGoroutines() {
	r.t.Helper()
	var left string
	for range 500 { // five seconds: the machine may be busy
		if left = goroutines(r.mark); left == "" {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	r.t.Errorf("goroutines are left after Find has returned:\n%s", left)
}

// goroutines returns the stacks of all goroutines whose pprof label has the given value.
func goroutines(mark string) string {
	var b bytes.Buffer
	if err := pprof.Lookup("goroutine").WriteTo(&b, 1); err != nil {
		return err.Error()
	}
	var found []string
	for stack := range strings.SplitSeq(b.String(), "\n\n") {
		if strings.Contains(stack, strconv.Quote(mark)) {
			found = append(found, stack)
		}
	}
	return strings.Join(found, "\n\n")
}
