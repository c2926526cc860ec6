// Package top records the load of each client: its calls, and its open resources such as watches. `muster top`, `muster
// why` and the console read these statistics.
//
// The [Recorder] of each member adds up the calls of each two-second interval, called a step, in a table of a limited
// size, and keeps the heaviest rows of each step for five minutes. The member that is asked for a [Report] collects the
// rows from all members, and only then groups them.
package top

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/service"
)

// Service returns the service that reports the clients' load on all members. r is this member's recorder.
func Service(m *service.Member, r *Recorder) service.Service {
	get := func(ctx context.Context, req *http.Request) (any, error) {
		q, err := parseQuery(req.URL.Query())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
		}
		p := q.period()
		own := r.activity(p) // before the wait for a silent member, during which the next step may begin
		others, members := askOthers(ctx, m, p, own.gap(p))
		report := newReport(append([]activity{own}, others...), q)
		report.Members = members
		return report, nil
	}
	return service.Service{
		Run:      r.run,
		Requests: map[byte]muster.RequestHandler{service.TopRequest: r.respond},
		Routes:   map[string]adminapi.Func{"GET /v1/top": get},
	}
}

// respond handles another member's request for this member's load statistics.
func (r *Recorder) respond(_ context.Context, _ cluster.NodeID, request []byte) ([]byte, error) {
	var p period
	if err := json.Unmarshal(request, &p); err != nil {
		return nil, err
	}
	return json.Marshal(r.activity(p))
}

// askOthers returns the load statistics of the other members that respond, and a list of all members.
func askOthers(ctx context.Context, m *service.Member, p period, ownGap string) (activities []activity, members []Member) {
	st := m.Node.Status()
	var others []cluster.NodeID
	names := map[cluster.NodeID]string{}
	for _, other := range st.Members {
		if other.ID != st.Self.ID {
			others, names[other.ID] = append(others, other.ID), other.Name
		}
	}
	members = []Member{{ID: st.Self.ID, Name: st.Self.Name, Err: ownGap}}
	request, _ := json.Marshal(p) // it has only numbers
	for resp := range m.AskEach(ctx, others, service.TopRequest, request...) {
		member := Member{ID: resp.From, Name: names[resp.From]}
		var a activity
		switch _, failed := errors.AsType[*muster.AnswerError](resp.Err); {
		case failed, errors.Is(resp.Err, muster.ErrRefused):
			member.Err = "is starting"
		case resp.Err != nil:
			member.Err = "did not respond"
		case json.Unmarshal(resp.Body, &a) != nil, a.Seconds <= 0:
			member.Err = "sent an invalid response"
		default:
			member.Err = a.gap(p)
			activities = append(activities, a)
		}
		members = append(members, member)
	}
	slices.SortFunc(members, func(a, b Member) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return activities, members
}

// DefaultLimit is the default number of rows in each list of a [Report].
const DefaultLimit = 10

// Query says what a [Report] contains.
type Query struct {
	Prefix     string // restricts the lists to the requests for keys with this prefix
	Host, User string // if not empty, they restrict the lists too
	Sort       string // one of [Orders]
	Limit      int    // the maximum number of rows in each list
	History    bool   // whether to fill in Report.History

	// The report covers the last two to four seconds, unless one of these is set.
	At   time.Time     // selects the step that contains this time
	Last time.Duration // selects the steps of this duration up to At, or up to now
}

func (q Query) period() period {
	p := period{Steps: int((q.Last + stepLength - 1) / stepLength)}
	if !q.At.IsZero() {
		p.Age, p.Steps = time.Since(q.At), max(1, p.Steps)
	}
	return p
}

// Check returns an error if q is invalid.
func (q Query) Check() error {
	switch {
	case !slices.Contains(Orders(), q.Sort):
		return fmt.Errorf("can't sort by %q: want one of %s", q.Sort, strings.Join(Orders(), ", "))
	case q.Limit < 1:
		return errors.New("the limit must be a number greater than zero")
	case len(q.Prefix) > maxKeyBytes:
		return fmt.Errorf("the prefix must have at most %d bytes", maxKeyBytes)
	case q.Last < 0, q.Last > historySteps*stepLength,
		!q.At.IsZero() && (time.Since(q.At) < 0 || time.Since(q.At) > (historySteps+1)*stepLength):
		return errors.New("members keep only the last five minutes")
	}
	return nil
}

func parseQuery(v url.Values) (q Query, err error) {
	q = Query{Prefix: v.Get("prefix"), Host: v.Get("host"), User: v.Get("user"), Sort: cmp.Or(v.Get("sort"), ByLoad), Limit: DefaultLimit}
	q.History, _ = strconv.ParseBool(v.Get("history"))
	if v.Has("limit") {
		q.Limit, _ = strconv.Atoi(v.Get("limit")) // Check refuses 0
	}
	if at := v.Get("at"); at != "" {
		q.At, err = time.Parse(time.RFC3339, at)
	}
	if last := v.Get("last"); last != "" && err == nil {
		q.Last, err = units.ParseDuration(last)
	}
	return q, cmp.Or(err, q.Check())
}

// Get asks a member for a report on the whole cluster.
func Get(ctx context.Context, c *admin.Client, q Query) (Report, error) {
	v := url.Values{"sort": {q.Sort}, "limit": {strconv.Itoa(q.Limit)}}
	for name, value := range map[string]string{"prefix": q.Prefix, "host": q.Host, "user": q.User} {
		if value != "" {
			v.Set(name, value)
		}
	}
	if !q.At.IsZero() {
		v.Set("at", q.At.Format(time.RFC3339))
	}
	if q.Last > 0 {
		v.Set("last", q.Last.String())
	}
	if q.History {
		v.Set("history", "1")
	}
	return admin.Get[Report](ctx, c, "/v1/top?"+v.Encode())
}
