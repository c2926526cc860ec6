package servertest

import (
	"fmt"
	"slices"
)

// Shared is a cluster that belongs to no test. Parallel tests may use its clients and endpoints. A method that would
// fail a test, such as [Cluster.Leader] without a quorum, panics instead.
type Shared struct {
	*Cluster
	owner owner
	log   log
}

// Start is like [NewCluster], for a caller that has no test, such as TestMain. The caller must call [Shared.Close].
func Start(n int, options ...Option) (_ *Shared, err error) {
	s := new(Shared)
	defer func() {
		if r := recover(); r != nil {
			s.Close()
			failed, ok := r.(failure)
			if !ok {
				panic(r)
			}
			err = failed.error
		}
	}()
	s.Cluster = newCluster(&s.owner, &s.log, n, options)
	return s, nil
}

// Close closes the clients, ends the members and releases their ports. Further calls do nothing.
func (s *Shared) Close() {
	for _, cleanup := range slices.Backward(s.owner.cleanups) {
		cleanup()
	}
	s.owner.cleanups = nil
}

// Log returns all lines that the members have logged, for example to print them after a test has failed.
func (s *Shared) Log() string { return s.log.String() }

// owner takes the place of the test for a [Shared] cluster. Its Fatal and Fatalf panic with a failure.
type owner struct{ cleanups []func() }

type failure struct{ error }

func (o *owner) Helper()                           {}
func (o *owner) Cleanup(f func())                  { o.cleanups = append(o.cleanups, f) }
func (o *owner) Fatal(args ...any)                 { o.Fatalf("%s", fmt.Sprint(args...)) }
func (o *owner) Fatalf(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }
