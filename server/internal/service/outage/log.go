package outage

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// This file records failures that the node's events don't cover: unresponsive, restarted or paused members, quorum
// loss, and alarms.
//
// The records are kept in memory, separately from the node's events, so that routine events don't displace them. At
// startup, a member copies the earlier records from the other members.

const (
	maxRecords    = 256
	checkInterval = 200 * time.Millisecond
	connectTime   = 5 * time.Second // allowed for the first connection to a member
	minPause      = 2 * time.Second // a longer gap between two checks is recorded
	maxAttempts   = 3               // of an exchange with one member
	shareRounds   = 60              // seconds with a leader, after which share gives up on members without a connection
)

// record is an [event.Event] about a failure or its end.
type record struct {
	Time    time.Time `json:"time"`
	Type    string    `json:"kind"`
	Message string    `json:"text"`
	SeenBy  string    `json:"seen_by"` // the name of a member
}

func (r record) Kind() string { return r.Type }
func (r record) Text() string { return r.Message }

// Log holds the history of outages that a member knows. It is safe for concurrent use.
type Log struct {
	Member     *service.Member
	Status     func() *cluster.Status // unlike Member's status, it lists the members without data
	NodeEvents *adminapi.Recorder

	mu      sync.Mutex
	records []record // oldest first
}

// Service returns the service that detects outages and records them in l.
func (l *Log) Service() service.Service {
	return service.Service{Run: l.run, Requests: map[byte]muster.RequestHandler{service.OutagesRequest: l.respond}}
}

// Record adds an event that happens now.
func (l *Log) Record(kind, text string) { l.add(record{time.Now(), kind, text, l.Status().Self.Name}) }

// Events returns the recorded outages together with the node's events, oldest first.
func (l *Log) Events() []adminapi.Recorded {
	all := slices.DeleteFunc(l.NodeEvents.Events(), func(e adminapi.Recorded) bool { // member_down and member_up say the same
		return e.Kind == event.MemberSilent{}.Kind() || e.Kind == event.MemberBack{}.Kind()
	})
	for _, r := range l.add() {
		all = append(all, adminapi.Recorded{Time: r.Time, Kind: r.Type, Text: r.Message, Event: r})
	}
	slices.SortStableFunc(all, func(a, b adminapi.Recorded) int { return a.Time.Compare(b.Time) })
	return all
}

// add stores the given outage events, skipping duplicates, and returns all stored events.
func (l *Log) add(records ...record) []record {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range records {
		if r.Time = r.Time.UTC(); !slices.Contains(l.records, r) {
			l.records = append(l.records, r)
		}
	}
	slices.SortStableFunc(l.records, func(a, b record) int { return a.Time.Compare(b.Time) })
	l.records = l.records[max(0, len(l.records)-maxRecords):]
	return slices.Clone(l.records)
}

func (l *Log) run(ctx context.Context) {
	var sharing sync.WaitGroup
	defer sharing.Wait()
	started, wasMember := time.Now(), !l.Status().ClusterID.IsZero()
	if wait.Sleep(ctx, checkInterval) != nil { // a node that founds a cluster alone reports that in the meantime
		return
	}
	name := l.Status().Self.Name
	var restart []record
	isNew := func(e adminapi.Recorded) bool {
		return e.Kind == event.Founded{}.Kind() || e.Kind == event.Joined{}.Kind()
	}
	if wasMember && !slices.ContainsFunc(l.NodeEvents.Events(), isNew) {
		restart = []record{{started, "member_restarted", name + " was restarted", name}}
	}
	sharing.Go(func() { l.share(ctx, restart, started) })

	var seen links
	for last := time.Now(); wait.Tick(ctx, checkInterval) == nil; {
		if gap := time.Since(last); gap > minPause {
			text := fmt.Sprintf("%s did not run for %s", name, units.Span(gap.Milliseconds()))
			pause := []record{{last, "member_paused", text, name}}
			sharing.Go(func() { l.share(ctx, pause, time.Time{}) })
		}
		last = time.Now()
		seen.check(l.Status(), l.Record)
	}
}

// share stores this member's outage events and sends them to the other members, which may have missed a short outage.
// The members respond with their own events, and share stores those that predate the given time.
func (l *Log) share(ctx context.Context, own []record, since time.Time) {
	l.add(own...)
	body, _ := json.Marshal(own) // it can't fail
	request, attempts := append([]byte{service.OutagesRequest}, body...), map[cluster.NodeID]int{}
	for rounds := 0; rounds < shareRounds && ctx.Err() == nil; _ = wait.Tick(ctx, time.Second) {
		st := l.Member.Node.Status()
		if st.Leader != 0 {
			rounds++
		}
		for _, m := range st.Members {
			if m.ID == st.Self.ID || !m.Connected || attempts[m.ID] == maxAttempts {
				continue
			}
			attempts[m.ID]++
			ctx, cancel := context.WithTimeout(ctx, l.Member.ElectionTimeout)
			response, err := l.Member.Node.Ask(ctx, m.ID, request)
			cancel()
			var earlier []record
			if err != nil || json.Unmarshal(response, &earlier) != nil {
				continue
			}
			attempts[m.ID] = maxAttempts
			earlier = slices.DeleteFunc(earlier, func(r record) bool { return !r.Time.Before(since) })
			if l.add(earlier...); len(earlier) > 0 {
				since = earlier[0].Time.Add(-time.Second) // the next member has seen the same failures
			}
		}
	}
}

// respond handles the request that another member's [Log.share] sends.
func (l *Log) respond(_ context.Context, _ cluster.NodeID, body []byte) ([]byte, error) {
	var records []record
	if err := json.Unmarshal(body, &records); err != nil {
		return nil, err
	}
	return json.Marshal(l.add(records...))
}

// links is the state of the connections to the members at the last check.
type links struct {
	members  map[cluster.NodeID]link
	noQuorum bool
}

type link struct {
	checksLeft int // until a member without a connection counts as down
	down       bool
}

// check calls record for each change in the connections to the members since the last call.
func (ls *links) check(st *cluster.Status, record func(kind, text string)) {
	members, voters, up := map[cluster.NodeID]link{}, 0, 0
	for _, m := range st.Members {
		l, known := ls.members[m.ID]
		switch {
		case m.Connected:
			if l.down {
				record("member_up", m.Name+" responds again")
			}
			l = link{checksLeft: 1} // a connection that is replaced at once is no failure
		case !known:
			l.checksLeft = int(connectTime / checkInterval)
		case l.checksLeft > 0:
			l.checksLeft--
		case !l.down:
			l.down = true
			record("member_down", m.Name+" stopped responding")
		}
		if members[m.ID] = l; m.Role == cluster.Voter {
			if voters++; !l.down {
				up++
			}
		}
	}
	noQuorum := voters > 0 && up <= voters/2
	if noQuorum && !ls.noQuorum {
		record("quorum_lost", fmt.Sprintf("no quorum: %s reaches only %d of %d voters", st.Self.Name, up, voters))
	} else if ls.noQuorum && !noQuorum {
		record("quorum_regained", st.Self.Name+" reaches a quorum again")
	}
	*ls = links{members, noQuorum}
}
