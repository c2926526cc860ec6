package differential

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

var (
	seeds   = flag.Int("seeds", depth.Pick(4, 30), "how many programs are played in each area")
	first   = flag.Uint64("first", 1, "seed of the first program")
	against = flag.String("against", "muster", "what is held to etcd: muster or etcd")
)

func TestKV(t *testing.T)    { run(t, kvProgram) }
func TestLease(t *testing.T) { run(t, leaseProgram) }
func TestWatch(t *testing.T) { runSome(t, (*seeds+1)/2, watchProgram) }
func TestAuth(t *testing.T)  { run(t, authProgram) }

func TestLock(t *testing.T) { run(t, lockProgram) }

// TestContest compares locks and elections under contention.
func TestContest(t *testing.T) { runSome(t, (*seeds+2)/3, contestProgram) }

// TestGateway sends JSON.
func TestGateway(t *testing.T) { run(t, gatewayProgram) }

// TestGuarded compares watches of users whose permissions change.
func TestGuarded(t *testing.T) { runSome(t, (*seeds+3)/4, guardedProgram) }

// TestCluster also asks the Maintenance service.
func TestCluster(t *testing.T) { run(t, clusterProgram) }

// TestCertificates has all clients show the certificate of a user, which counts
// where a request has no token.
func TestCertificates(t *testing.T) {
	ca := testcert.New(t, "ca")
	user := ca.Issue("u1", -time.Hour, time.Hour)
	files := testproc.TLSFiles{CA: ca.File, Cert: user.Cert, Key: user.Key}
	kinds := [2]system.Kind{system.Etcd.TLS(files), kindOf(t).TLS(files)}
	newPairOf(t, kinds, 1).run(t, (*seeds+4)/5, certificateProgram)
}

// TestRestart stops or kills the members and compares all data after the restart. It runs
// in parallel because it mostly waits.
func TestRestart(t *testing.T) {
	t.Parallel()
	runSome(t, (*seeds+14)/15, restartProgram)
}

// TestThree asks one of three members each time.
func TestThree(t *testing.T) {
	t.Parallel()
	runOn(t, 3, (*seeds+4)/5, threeProgram)
}

// TestRestartThree is skipped except in long runs, because it mostly waits.
func TestRestartThree(t *testing.T) {
	t.Parallel()
	runOn(t, 3, *seeds/50, restartThreeProgram)
}

// TestMany runs a tenth of the usual number of programs, because each has thousands of
// keys.
func TestMany(t *testing.T) { runSome(t, (*seeds+9)/10, manyProgram) }

// TestLarge runs a tenth of the usual number of programs, because each transfers about 50
// MB.
func TestLarge(t *testing.T) { runSome(t, (*seeds+9)/10, sizeProgram) }

// tooMany is the number of failed programs that ends a test.
const tooMany = 5

// run runs generated programs against both systems. After a failure it continues on fresh
// systems, until tooMany programs have failed.
func run(t *testing.T, make func(*gen) program) { runSome(t, *seeds, make) }

func runSome(t *testing.T, seeds int, make func(*gen) program) { runOn(t, 1, seeds, make) }

// runOn is like run, with the given cluster size and number of seeds.
func runOn(t *testing.T, size, seeds int, make func(*gen) program) {
	if seeds == 0 {
		t.Skip("no seeds")
	}
	newPair(t, kindOf(t), size).run(t, seeds, make)
}

func (p *pair) run(t *testing.T, seeds int, make func(*gen) program) {
	kind := p.kinds[1]
	steps, failed := 0, 0
	for seed := *first; seed < *first+uint64(seeds); seed++ {
		g := newGen(seed)
		prog := g.odd(make(g))
		steps += len(prog.steps)
		d, err := p.play(prog)
		for try := 1; try < stallTries && p.size > 1 && wasUnavailable(d, err); try++ {
			t.Logf("seed %d is played again, because a cluster was unavailable: %v, %v", seed, d, err)
			p.renew()
			d, err = p.play(prog)
		}
		if err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, list(prog.steps))
		}
		if d == nil {
			continue
		}
		prog, d = shrink(prog, d, func(less program) *difference {
			d, err := p.play(less)
			if err != nil {
				t.Fatalf("seed %d, while shrinking: %v\n%s", seed, err, list(less.steps))
			}
			return d
		})
		t.Errorf("seed %d: etcd and %s differ in the answer to the last of these steps:\n%s\n    etcd: %s\n  %s: %s",
			seed, kind.Name, list(prog.steps), d.want, kind.Name, d.got)
		if failed++; failed == tooMany {
			t.Fatalf("seed %d: so many failed that the others are not played", seed)
		}
		p.renew()
	}
	t.Logf("%d programs, %d steps", seeds, steps)
}

// stallTries is how often a program is played if a cluster is unavailable each time.
const stallTries = 3

// wasUnavailable reports whether a program has ended because one of the clusters was unavailable. A process that
// stalls for a second on a busy machine causes an election, and etcd then loses the requests in flight.
func wasUnavailable(d *difference, err error) bool {
	is := func(err error) bool { return status.Code(err) == codes.Unavailable }
	return is(err) || d != nil && (is(d.want.Err) || is(d.got.Err))
}

// kindOf returns the kind of system that -against names.
func kindOf(t *testing.T) system.Kind {
	for _, k := range system.Kinds() {
		if k.Name == *against {
			return k
		}
	}
	t.Fatalf("there is no system %q: choose etcd or muster", *against)
	return system.Kind{}
}

func list(steps []Step) string {
	var b strings.Builder
	for _, s := range steps {
		fmt.Fprintf(&b, "  %s\n", s)
	}
	return b.String()
}
