package space

import (
	"context"
	"fmt"
	"net/http"
	"net/url"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv"
)

// These are the default and maximum number of child prefixes listed in a [Usage].
const (
	DefaultChildren = 50
	MaxChildren     = 1000
)

// Usage is the response to GET /v1/du. See [kv.PrefixUsage].
type Usage struct {
	PrefixName
	Revision      int64    `json:"revision"`
	Total         kv.Usage `json:"total"`
	Children      []Child  `json:"children"`
	OtherChildren int64    `json:"other_children"`
	Others        kv.Usage `json:"others"`
}

// Child is an entry in the breakdown of a [Usage]: either a sub-prefix or a single key.
type Child struct {
	PrefixName
	IsPrefix bool `json:"is_prefix"`
	kv.Usage
}

// Usage returns the size of the keys with a prefix, and lists up to limit children of the prefix.
func (c QuotaClient) Usage(ctx context.Context, prefix string, limit int) (Usage, error) {
	return admin.Get[Usage](ctx, c.Admin, fmt.Sprintf("/v1/du?prefix=%s&limit=%d", url.QueryEscape(prefix), limit))
}

func (h handler) usage(_ context.Context, r *http.Request) (any, error) {
	query, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	limit, err := number(query, "limit", DefaultChildren, MaxChildren)
	if err != nil {
		return nil, err
	}
	// The scan of a large store may exceed the request timeout, so it runs for as long as the caller waits.
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(h.Context, cancel)()
	prefix := query.Get("prefix")
	u, err := h.Store.Usage(ctx, []byte(prefix), int(limit))
	if err != nil {
		return nil, err
	}
	children := make([]Child, len(u.Children))
	for i, c := range u.Children {
		children[i] = Child{PrefixName: nameOf(string(c.Name)), IsPrefix: c.IsPrefix, Usage: c.Usage}
	}
	return Usage{
		PrefixName:    nameOf(prefix),
		Revision:      u.Revision,
		Total:         u.Total,
		Children:      children,
		OtherChildren: u.OtherChildren,
		Others:        u.Others,
	}, nil
}
