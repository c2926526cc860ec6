package cmdline

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/wording"
)

func TestReasonForSeveralMembersIsPrintedOnce(t *testing.T) {
	wording.SetProgram(wording.Serve)
	about := func(name string, r event.Reason) event.Reason {
		return diagnose.About(cluster.NodeID(name[0]), name+":2380", r)
	}
	standby := func(name, zone string) event.Reason {
		return about(name, diagnose.OutsideVoterZones(name, zone, "east"))
	}
	silent := func(name, since string) event.Reason {
		return about(name, diagnose.NotActive(name, "has not responded for "+since, "start it", name))
	}
	slow := func(name string) event.Reason { return about(name, diagnose.NotStableSlow(name, name)) }
	var out strings.Builder
	Reasons(&out, []event.Reason{
		standby("e", "zone west"), silent("c", "5s"), standby("a", "zone west"), standby("f", "no zone"), silent("b", "9s"),
		slow("g"), slow("h"), diagnose.ChangePending(),
	})
	const want = `
  - each of a and e is a standby, as intended: it is in zone west, and voter-zones is east [info]
  - f is a standby, as intended: it is in no zone, and voter-zones is east [info]
      way out for each: to give votes to other zones, change voter-zones with 'muster policy set'
  - b has not responded for 9s [critical]
  - c has not responded for 5s [critical]
      way out for each: start it; if it runs, run 'muster why' there; if it is gone for good, run
        'muster remove b' or 'muster remove c'
  - each of g and h is not promoted, because a write to its log took too long a moment ago [info]
      way out: wait a few seconds; if it lasts or returns, repair or replace the disk of each
  - another change of the membership is in progress [info]
      way out: try again when it is done
`
	if got := strings.ReplaceAll(out.String(), "`", "'"); got != want {
		t.Errorf("got:%swant:%s", got, want)
	}
}

func TestReasonFromSeveralMembersIsPrintedOnce(t *testing.T) {
	noQuorum := func(since, advice string) []event.Reason {
		return []event.Reason{{Code: reasoncode.NoQuorumReachable, Text: "no leader for " + since, WayOut: advice}}
	}
	var out strings.Builder
	Why(&out, "d:2379", admin.WhyAnswer{Node: "d", Reasons: noQuorum("5s", "promote"), Survey: &event.Survey{Members: []event.MemberReport{
		{Name: "a", Reasons: noQuorum("5s", "repair")},
		{Name: "e", Reasons: noQuorum("6s", "promote")},
		{Name: "f", Reasons: noQuorum("1m2s", "promote")},
	}}})
	const want = `
This node says:

  - no leader for 5s
      way out: promote
      also reported by: e and f

a says:

  - no leader for 5s
      way out: repair
`
	if _, got, _ := strings.Cut(out.String(), "\n"); got != want {
		t.Errorf("got:%swant:%s", got, want)
	}
}
