// Package top finds the prefixes, keys, users and hosts that cause the most load, for `muster top` and the console.
//
// The [Recorder] of each member keeps a random sample of the requests of the last seconds, and the totals of the last
// minutes. Both have a fixed maximum size. The member that is asked for a [Report] collects them from all members,
// and only then groups the requests. So a request costs little while nobody asks.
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

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service"
)

// Service returns the service that reports what the recorders of all members have seen. r is this member's recorder.
func Service(m *service.Member, r *Recorder) service.Service {
	respond := func(context.Context, cluster.NodeID, []byte) ([]byte, error) { return json.Marshal(r.activity()) }
	get := func(ctx context.Context, req *http.Request) (any, error) {
		q, err := parseQuery(req.URL.Query())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
		}
		others, members := askOthers(ctx, m)
		report := newReport(append(others, r.activity()), q)
		report.Members = members
		return report, nil
	}
	return service.Service{
		Requests: map[byte]muster.RequestHandler{service.TopRequest: respond},
		Routes:   map[string]admin.Func{"GET /v1/top": get},
	}
}

// askOthers returns the activity of the other members that respond, and a list of all members.
func askOthers(ctx context.Context, m *service.Member) (activities []activity, members []Member) {
	st := m.Node.Status()
	var others []cluster.NodeID
	names := map[cluster.NodeID]string{}
	for _, other := range st.Members {
		if other.ID != st.Self.ID {
			others, names[other.ID] = append(others, other.ID), other.Name
		}
	}
	members = []Member{{ID: st.Self.ID, Name: st.Self.Name}}
	for resp := range m.AskEach(ctx, others, service.TopRequest) {
		member := Member{ID: resp.From, Name: names[resp.From]}
		var a activity
		switch _, failed := errors.AsType[*muster.AnswerError](resp.Err); {
		case failed, errors.Is(resp.Err, muster.ErrRefused):
			member.Err = "runs an earlier release, or is starting"
		case resp.Err != nil:
			member.Err = "did not respond"
		case json.Unmarshal(resp.Body, &a) != nil, a.Seconds <= 0:
			member.Err = "sent an invalid response"
		default:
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
	Prefix  string // restricts the lists to the requests for keys with this prefix
	Sort    string // one of [Orders]
	Limit   int    // the maximum number of rows in each list
	History bool   // whether to fill in Report.History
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
	}
	return nil
}

func parseQuery(v url.Values) (Query, error) {
	q := Query{Prefix: v.Get("prefix"), Sort: cmp.Or(v.Get("sort"), ByLoad), Limit: DefaultLimit}
	q.History, _ = strconv.ParseBool(v.Get("history"))
	if v.Has("limit") {
		q.Limit, _ = strconv.Atoi(v.Get("limit")) // Check refuses 0
	}
	return q, q.Check()
}

// Get asks a member for a report on the whole cluster.
func Get(ctx context.Context, c *admin.Client, q Query) (Report, error) {
	v := url.Values{"sort": {q.Sort}, "limit": {strconv.Itoa(q.Limit)}}
	if q.Prefix != "" {
		v.Set("prefix", q.Prefix)
	}
	if q.History {
		v.Set("history", "1")
	}
	return admin.Get[Report](ctx, c, "/v1/top?"+v.Encode())
}
