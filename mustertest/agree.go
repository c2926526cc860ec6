package mustertest

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/statemachine"
)

var errIncomparable = errors.New("the states can't be compared: set Options.State, or give the machine a Hash method")

// Agree waits until all running members have applied the same index, and compares their states.
// It ends the test if a member has stopped or if the states differ, and names the member whose
// state differs from that of the majority.
//
// Journals are always compared. Other machines are compared by the first of these that exists:
//
//   - Options.State.
//   - The hash of a [statemachine.Hasher].
//   - The output of Save, for a machine from [statemachine.InMemory]. If that output varies, as it
//     does when Save iterates over a map, Agree ignores the order of the bytes. It then misses
//     states that differ only in the order of their elements.
//
// If none of these exists, or if the bytes of Save vary too, as with compression, Agree ends the test.
//
// Hashes and the output of Save are compared only among members that have the same features and
// application version, and the output of Save only among machines of one type.
func (c *Cluster) Agree(ctx context.Context) {
	c.t.Helper()
	var differ error
	c.Until(ctx, "all members have applied the same index", func() (ok bool) {
		c.t.Helper()
		if c.sameIndex() {
			ok, differ = c.compareStates()
		}
		return ok
	})
	if differ == nil {
		differ = c.compareJournals()
	}
	if differ != nil {
		c.t.Fatal(differ)
	}
}

// sameIndex reports whether all running members have the same applied index, and none is behind its commit index.
func (c *Cluster) sameIndex() bool {
	c.t.Helper()
	var first uint64
	for i, name := range c.Running() {
		m := c.Member(name)
		if err := m.Err(); err != nil {
			c.t.Fatalf("%s has stopped: %v", name, err)
		}
		s := m.Status()
		if i == 0 {
			first = s.Applied
		}
		if s.Applied != first || s.Applied < s.Committed || s.Applied == 0 {
			return false
		}
	}
	return true
}

// guardMachine returns the state machine to give to m's node. If Agree can compare its state, the machine is wrapped in
// a lock (m.guard), so that the test can read it safely. guardMachine also sets m.group; only members of the same group
// are compared.
func (c *Cluster) guardMachine(m *Member, cfg muster.Config) (machine statemachine.Machine) {
	version := fmt.Sprint(cfg.AppVersion, slices.Sorted(slices.Values(cfg.Features)))
	_, hashes := m.Machine.(statemachine.Hasher)
	switch memory := memoryType(m.Machine); {
	case !cfg.Role.StoresData(): // it doesn't use the machine
		return m.Machine
	case c.opt.State != nil:
	case hashes:
		m.group = version
	case memory != nil:
		m.group = version + memory.String()
	default:
		return m.Machine
	}
	m.guard, machine = newGuard(m.Machine)
	return machine
}

// compareStates checks that all running members have the same state. It returns false if it can't compare them, because
// the state machines are busy or at different indexes.
func (c *Cluster) compareStates() (compared bool, err error) {
	groups := map[string][]*Member{}
	for _, name := range c.Running() {
		m := c.Member(name)
		if m.guard == nil {
			if m.Journal() == nil && m.Status().Self.NodeRole.StoresData() && len(c.Running()) > 1 {
				return true, errIncomparable
			}
			continue
		}
		if !m.guard.tryAcquire() {
			return false, nil
		}
		defer m.guard.release()
		groups[m.group] = append(groups[m.group], m)
		if !m.guard.valid || m.guard.through != groups[m.group][0].guard.through {
			return false, nil
		}
	}
	for _, group := range slices.Sorted(maps.Keys(groups)) {
		members := groups[group]
		if len(members) == 1 {
			continue
		}
		states, err := c.describeStates(members)
		if err == nil {
			err = differentStates(members, states)
		}
		if err != nil {
			return true, err
		}
	}
	return true, nil
}

// describeStates describes the state of each member of a group. Equal states have equal descriptions.
func (c *Cluster) describeStates(members []*Member) (states []string, err error) {
	describe := c.opt.State
	if describe == nil {
		if _, ok := members[0].Machine.(statemachine.Hasher); !ok {
			return c.describeSaves(members)
		}
		describe = describeHash
	}
	for _, m := range members {
		state, err := describe(m.Machine)
		if err != nil {
			return nil, fmt.Errorf("read the state of %s: %w", m.Name, err)
		}
		states = append(states, state)
	}
	return states, nil
}

// describeHash returns m's state hash as text. m must be a Hasher.
func describeHash(m statemachine.Machine) (string, error) {
	sum, err := m.(statemachine.Hasher).Hash()
	return fmt.Sprintf("hash %016x", sum), err
}

// describeSaves describes each member's in-memory state by a digest of its Save output. It may return nil if the
// states are equal. It returns errIncomparable if equal states may be saved as different bytes.
func (c *Cluster) describeSaves(members []*Member) ([]string, error) {
	seeded := containsType(memoryType(members[0].Machine), isSeed)
	ordered := !seeded // Save writes the same bytes in the same order each time
	var firstExact, firstCounts []string
	for i := range samples {
		var exact, counts []string // with and without the order of the bytes
		text := true
		for _, m := range members {
			s, err := c.save(m)
			if err != nil {
				return nil, fmt.Errorf("save the state of %s: %w", m.Name, err)
			}
			const format = "Save writes data with the digest %.8x (set Options.State if equal states can be saved differently)"
			exact = append(exact, fmt.Sprintf(format, s.exact))
			counts = append(counts, fmt.Sprintf(format, sha256.Sum256(fmt.Append(nil, s.counts))))
			text = text && s.text
		}
		if i == 0 {
			firstExact, firstCounts = exact, counts
		}
		ordered = ordered && slices.Equal(firstExact, exact)
		// With compression or checksums, another order of a map gives other bytes. Such output may be equal by chance, so
		// only text ends the sampling early. Otherwise a test would pass or fail at random.
		if !slices.Equal(firstCounts, counts) || seeded && !text && !allEqual(counts) {
			return nil, errIncomparable
		}
		if text && (allEqual(exact) || !ordered && allEqual(counts)) {
			return nil, nil
		}
	}
	if ordered {
		return firstExact, nil
	}
	return firstCounts, nil
}

// save writes a temporary checkpoint of m's state machine, and returns a summary of it.
func (c *Cluster) save(m *Member) (saved, error) {
	dir, err := os.MkdirTemp(c.dir, "state-of-")
	if err != nil {
		return saved{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // the end of the test deletes what remains
	if err := m.Machine.Checkpoint(dir); err != nil {
		return saved{}, err
	}
	return readSaved(dir)
}

// allEqual reports whether all elements of s are equal.
func allEqual[T comparable](s []T) bool {
	return !slices.ContainsFunc(s, func(x T) bool { return x != s[0] })
}

// differentStates returns an error unless the states of the members are equal.
func differentStates(members []*Member, states []string) error {
	if allEqual(states) {
		return nil
	}
	majority, decided := compare.Majority(states, len(members))
	var odd []string
	var list strings.Builder
	for i, m := range members {
		if !decided || states[i] != majority {
			odd = append(odd, m.Name)
		}
		fmt.Fprintf(&list, "\n%s: %s", m.Name, states[i])
	}
	index, names := members[0].guard.through, strings.Join(odd, " and ")
	if !decided {
		return fmt.Errorf("at index %d the states of %s differ, and no state has a majority:%s", index, names, &list)
	}
	return fmt.Errorf("at index %d the state of %s differs from that of the majority:%s", index, names, &list)
}
