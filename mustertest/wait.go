package mustertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/wait"
)

// Patience is the timeout of the waiting methods if ctx has no deadline.
const Patience = 30 * time.Second

// poll is the interval at which conditions are checked.
const poll = 5 * time.Millisecond

// Until waits until ok returns true. On a timeout it fails the test, and prints the given
// description of the condition and the state of each running member.
func (c *Cluster) Until(ctx context.Context, what string, ok func() bool) {
	c.t.Helper()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	for !ok() {
		if wait.Sleep(ctx, poll) != nil {
			c.t.Fatalf("timed out (%v) waiting until %s\n%s", context.Cause(ctx), what, c.Describe())
		}
	}
}

func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, Patience)
}

// Ready waits until the given members, or all running ones, are ready to serve
// requests.
func (c *Cluster) Ready(ctx context.Context, names ...string) {
	c.t.Helper()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	for _, name := range c.orRunning(names) {
		if err := c.Member(name).Ready(ctx); err != nil {
			c.t.Fatalf("%s: %v\n%s", name, err, c.Describe())
		}
	}
}

// Leader waits until a running member is the leader and a quorum has confirmed
// it, and returns that member. A member that wrongly believes that it leads
// is not confirmed.
func (c *Cluster) Leader(ctx context.Context) *Member {
	c.t.Helper()
	var leader *Member
	c.Until(ctx, "there is a leader", func() bool {
		for _, name := range c.Running() {
			m := c.Member(name)
			if s := m.Status(); s.Leader == 0 || s.Leader != s.Self.ID {
				continue
			}
			short, cancel := context.WithTimeout(ctx, time.Second)
			_, err := m.ReadIndex(short)
			cancel()
			if s := m.Status(); err == nil && s.Leader == s.Self.ID {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// Others returns the names of the running members except the given ones.
func (c *Cluster) Others(names ...string) []string {
	return slices.DeleteFunc(c.Running(), func(n string) bool { return slices.Contains(names, n) })
}

// compareJournals returns an error unless the commands in each member's [Journal] are a prefix of the longest list.
func (c *Cluster) compareJournals() error {
	c.mu.Lock()
	all := slices.DeleteFunc(slices.Collect(maps.Values(c.members)), func(m *Member) bool { return m.Journal() == nil })
	c.mu.Unlock()
	if len(all) == 0 {
		return nil
	}
	longest := slices.MaxFunc(all, func(a, b *Member) int { return len(a.Journal().Commands()) - len(b.Journal().Commands()) })
	for _, m := range all {
		whole := longest.Journal().Commands()
		for i, x := range m.Journal().Commands() {
			if i < len(whole) && x != whole[i] {
				return fmt.Errorf("command %d differs: %s applied %q at index %d, %s %q at index %d",
					i+1, m.Name, x.Command, x.Index, longest.Name, whole[i].Command, whole[i].Index)
			}
		}
	}
	return nil
}

// Describe returns the state of each running member and the reasons for which
// it waits.
func (c *Cluster) Describe() string {
	var b strings.Builder
	for _, name := range c.Running() {
		m := c.Member(name)
		s := m.Status()
		fmt.Fprintf(&b, "%s: %s %s %s, term %d, leader %s, applied %d of %d committed",
			name, s.Stage, s.State, s.Self.Role, s.Term, s.Leader, s.Applied, s.Committed)
		if err := m.Err(); err != nil {
			fmt.Fprintf(&b, ", stopped: %v", err)
		}
		b.WriteByte('\n')
		for _, r := range m.Why() {
			fmt.Fprintf(&b, "\t%s: %s\n", r.Code, r.Text)
		}
	}
	return b.String()
}

// Reasons returns the codes of the given reasons.
func Reasons(why []event.Reason) []string {
	codes := make([]string, len(why))
	for i, r := range why {
		codes[i] = r.Code
	}
	return codes
}
