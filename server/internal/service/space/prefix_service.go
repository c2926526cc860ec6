package space

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/server/internal/service"
)

// PrefixService returns the service behind `muster du` and `muster quota`.
func PrefixService(member *service.Member) service.Service {
	h := handler{member}
	return service.Service{
		Routes: map[string]adminapi.Func{
			"GET /v1/du":             h.usage,
			"GET /v1/quotas":         h.listQuotas,
			"POST /v1/quotas":        h.setQuota,
			"POST /v1/quotas/delete": h.deleteQuota,
		},
		Lead:   h.countQuotas,
		Why:    h.why,
		Gauges: h.gauges,
	}
}

// handler serves the requests of `muster du` and `muster quota`.
type handler struct{ *service.Member }

// QuotaClient calls the HTTP API for prefix sizes and quotas on any member.
type QuotaClient struct{ Admin *admin.Client }

// PrefixName is a key or a prefix in a response.
type PrefixName struct {
	Text string `json:"name"` // escaped as in a Go string, so that it is safe to print
	Raw  []byte `json:"name_base64"`
}

func nameOf(key string) PrefixName {
	quoted := strconv.Quote(key)
	return PrefixName{Text: quoted[1 : len(quoted)-1], Raw: []byte(key)}
}

// parseQuery returns r's query parameters, or an error if any is malformed. [url.URL.Query] would silently drop a
// malformed "prefix" parameter, making the request apply to all keys.
func parseQuery(r *http.Request) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	return query, nil
}

// number parses the named query parameter as an integer in [0, most]. The absent argument is the default value.
func number(query url.Values, name string, absent, most int64) (int64, error) {
	if !query.Has(name) {
		return absent, nil
	}
	n, err := strconv.ParseInt(query.Get(name), 10, 64)
	if err != nil || n < 0 || n > most {
		return 0, fmt.Errorf("%w: %s must be a number from 0 to %d", muster.ErrConfig, name, most)
	}
	return n, nil
}
