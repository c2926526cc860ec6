package process

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// whyText returns the output of `muster why` without line breaks.
func (m *member) whyText() string {
	out, _ := muster(m.t, "why", "--endpoint", m.Client)
	return strings.Join(strings.Fields(out), " ")
}

// After two of three members are wiped, the commands that the survivor prints bring the cluster
// back with its data.
func TestAdviceAfterTwoMembersAreWiped(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	survivor, wiped := ms[0], ms[1:]
	put(t, dial(t, survivor), "a", "1")
	for _, m := range wiped {
		m.Kill()
	}
	for _, m := range wiped {
		m.wipe()
		m.start()
	}
	var why string
	eventually(t, "the survivor advises re-forming the cluster", func() bool {
		why = survivor.whyText()
		return strings.Contains(why, "must be re-formed")
	})
	t.Log(why)
	for _, command := range regexp.MustCompile("`muster ([^`]+)`").FindAllStringSubmatch(why, -1) {
		if !strings.HasPrefix(command[1], "recover ") {
			t.Fatalf("%s is advised without a quorum", command[0])
		}
		if out, code := muster(t, append(strings.Fields(command[1]), "--endpoint", survivor.Client, longTimeout)...); code != 0 {
			t.Fatalf("%s: exit code %d\n%s", command[0], code, out)
		}
	}
	ready(t, ms...)
	voters(t, survivor, 3)
	if got := get(t, dial(t, wiped...), "a"); got != "1" {
		t.Errorf("a is %q, want 1", got)
	}
}

// If only the link between two followers is cut, each member advises repairing it, and none
// advises a removal.
func TestAdviceAboutALinkBetweenFollowers(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l := newLAN(t)
	seeds := fmt.Sprintf("%s:2380,%s:2380,%s:2380", l.addr(1), l.addr(2), l.addr(3))
	var ms []*member
	for range 3 {
		m := l.member("--seeds", seeds)
		m.start()
		ms = append(ms, m)
	}
	ready(t, ms...)
	eventually(t, "n1 leads", func() bool {
		_, code := muster(t, "transfer", "n1", "--endpoint", ms[0].Client)
		return code == 0
	})
	run(t, "ip", "-n", l.ns(2), "route", "add", "blackhole", l.addr(3))
	for _, m := range ms {
		var why string
		eventually(t, m.Name+" reports the link", func() bool {
			why = m.whyText()
			return strings.Contains(why, "n2 and n3 can't reach each other")
		})
		t.Log(why)
		if strings.Contains(why+m.why(), "muster remove") || !strings.Contains(why, "repair the network between n2") {
			t.Errorf("%s gives the wrong advice: %s", m.Name, m.why())
		}
	}
	run(t, "ip", "-n", l.ns(2), "route", "del", "blackhole", l.addr(3))
	for _, m := range ms {
		eventually(t, m.Name+" no longer reports the link", func() bool { return !strings.Contains(m.whyText(), "repair") })
	}
}
