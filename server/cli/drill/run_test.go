package drill

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// run is one run of the drill: a cluster, its clients, and what they have seen.
type run struct {
	*servertest.Cluster
	t       *testing.T
	dice    dice // only for the goroutine of the test
	reached *situations

	ctx    context.Context // ends when the run has failed or is over
	cancel context.CancelFunc
	failed atomic.Bool
	tasks  sync.WaitGroup // goroutines that end with ctx

	recording     context.Context // ends when the record no longer needs watches
	stopRecording context.CancelFunc
	stopClients   func()

	options  options
	regions  regions
	founders int
	founded  atomic.Bool
	lastOpen int64 // the last revision before authentication was enabled
	history  *clientHistory
	root     *caller
	degraded degradations
	episode  atomic.Pointer[episode] // the current one, or the last
	changes  atomic.Int64            // counts the lines of the script, so that a client can tell whether anything was done

	quiet    atomic.Bool  // the clients send few requests
	quietFor atomic.Int64 // the duration for which quiet was set

	snapshotFile  atomic.Pointer[bytes.Buffer] // the last one that the operator has saved
	quietWatch    atomic.Pointer[cache]        // of the client that holds it
	watchedEntry  atomic.Pointer[entryWatch]   // nil unless a change of access is being checked
	clockWasWrong atomic.Bool                  // the times in the backups may be wrong
	mayFork       atomic.Bool                  // a recovery may have left backups that the cluster doesn't continue
	lockedOut     atomic.Bool                  // for some time, no client could connect to any member

	byName sync.Map // has a *member for each name, also after its removal

	mu      sync.Mutex
	members []*member // without those that were removed
	blocks  map[[2]string]int
}

func newRun(t *testing.T, c *servertest.Cluster, seed uint64, reached *situations) *run {
	r := &run{Cluster: c, t: t, dice: dice{rand.New(rand.NewPCG(seed, 0))}, reached: reached, blocks: map[[2]string]int{}}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	r.recording, r.stopRecording = context.WithCancel(r.ctx)
	r.regions = drawRegions(seed)
	r.degraded.until = map[string]time.Time{}
	r.history = newClientHistory(r.violation)
	r.episode.Store(&episode{run: r})
	return r
}

// play draws and plays the whole run.
func (r *run) play() {
	defer r.tasks.Wait()
	defer r.cancel()
	if r.hasRegions() {
		r.LinkDelay = r.linkDelay
		r.found(regionSize)
		r.episode.Load().addStandby()
	} else {
		r.found(cmp.Or(*size, pick(r.dice, 1, 1, 2, 3, 3, 3, 3, 3, 3, 5)))
	}
	r.stopClients = r.startClients()
	defer func() { r.stopClients() }()
	if r.options.retention {
		r.playEpisode(action{name: outgrewQuota, kind: alone, play: outgrowQuota})
	}
	episodes := 2 + r.dice.IntN(3)
	if r.hasRegions() {
		episodes = 2 // six members take twice the CPU time
	}
	for n := episodes; n > 0 && r.ctx.Err() == nil && !r.history.abandoned(); n-- {
		r.playEpisode(r.drawActions(r.dice)...)
	}
	r.stopClients()
	sleep(r.ctx, 10*time.Second) // a write whose client has stopped may still be applied
	for _, c := range finalChecks {
		if r.ctx.Err() != nil {
			return
		}
		if err := c.check(r); err != nil {
			r.fail("%s: %v", c.rule, err)
		}
	}
}

// say writes a line of the script.
func (r *run) say(format string, args ...any) {
	r.changes.Add(1)
	r.Logf(format, args...)
}

// fail fails the test and ends the run. Only the first failure is reported, because others follow from it.
func (r *run) fail(format string, args ...any) {
	if r.ctx.Err() != nil || r.failed.Swap(true) {
		return
	}
	r.t.Errorf(format, args...)
	r.Logf("FAILED: "+format, args...)
	for _, m := range r.everyone() {
		if s := m.Server(); s != nil {
			fmt.Fprintf(r.Log, "%s has the status %+v\n", m.Name, *s.Status())
			for _, reason := range s.Why() {
				r.Logf("%s reports %s: %s; %s", m.Name, reason.Code, reason.Text, reason.WayOut)
			}
		}
		fmt.Fprintf(r.Log, "%s has the files\n%v", m.Name, m.Disk())
	}
	r.cancel()
}

// violation reports a response that contradicts an earlier one. That fails the run, unless the faults of
// the episode can destroy acknowledged writes in any system. Then the record is abandoned, and the run ends
// after this episode.
func (r *run) violation(format string, args ...any) {
	if !r.episode.Load().mayLoseWrites.Load() {
		r.fail(format, args...)
	} else if r.history.abandon() {
		r.reach(lostWrites)
		r.Logf("the faults have destroyed acknowledged writes: "+format, args...)
	}
}

func (r *run) reach(situation string) { r.reached.add(situation) }

// all returns the members with data that the cluster should have.
func (r *run) all() []*member { return slices.DeleteFunc(r.everyone(), (*member).isWitness) }

// everyone is like all, but includes a witness.
func (r *run) everyone() []*member {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.members)
}

// leader returns the member that leads, or else the first one.
func (r *run) leader() *member {
	all, leader := r.all(), r.Leader()
	return all[max(0, slices.IndexFunc(all, func(m *member) bool { return m.Host == leader }))]
}

// others returns all members but one, including a witness.
func (r *run) others(not *member) []*member {
	return slices.DeleteFunc(r.everyone(), func(m *member) bool { return m == not })
}

// anotherWithData returns a random member with data other than the given one.
func (r *run) anotherWithData(d dice, not *member) *member {
	return pick(d, slices.DeleteFunc(r.others(not), (*member).isWitness)...)
}

// sleep waits for the time d, and reports whether ctx has not ended.
func sleep(ctx context.Context, d time.Duration) bool { return wait.Sleep(ctx, d) == nil }

// dice is the random source of one goroutine.
type dice struct{ *rand.Rand }

// split returns dice for another goroutine.
func (d dice) split() dice { return dice{rand.New(rand.NewPCG(d.Uint64(), 0))} }

func (d dice) percent(p int) bool { return d.IntN(100) < p }

// between returns a duration from least to most, in whole milliseconds.
func (d dice) between(least, most time.Duration) time.Duration {
	return (least + time.Duration(d.Int64N(int64(most-least)+1))).Truncate(time.Millisecond)
}

func pick[T any](d dice, from ...T) T { return from[d.Uint64()%uint64(len(from))] }
