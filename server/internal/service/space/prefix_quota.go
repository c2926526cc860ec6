package space

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	// countWait is how long a request that sets a quota waits for its keys to be counted.
	countWait = 2 * time.Second
	// retryPause is how long the leader waits before retrying a failed key count or proposal.
	retryPause = time.Second
)

// Quotas is the response to GET /v1/quotas.
type Quotas struct {
	Quotas []Quota `json:"quotas"`
}

// Quota is a [kv.Quota] in a response.
type Quota struct {
	PrefixName
	MaxKeys  int64 `json:"max_keys"`
	MaxBytes int64 `json:"max_bytes"`
	Keys     int64 `json:"keys"`
	Bytes    int64 `json:"bytes"`
	Counting bool  `json:"counting"`

	UsedRatio float64 `json:"used_ratio"` // of the limit that is closer to being reached

	// UsageHidden is set if the caller may not read all keys with the prefix. Keys, Bytes and UsedRatio are then 0.
	UsageHidden bool `json:"usage_hidden,omitempty"`
}

// Limits is a change of a quota. A nil limit stays as it is, and 0 means no limit.
type Limits struct{ Keys, Bytes *int64 }

// Quotas returns the quotas of the keys that the caller may read or write, sorted by prefix.
func (c QuotaClient) Quotas(ctx context.Context) (Quotas, error) {
	return admin.Get[Quotas](ctx, c.Admin, "/v1/quotas")
}

// SetQuota creates or changes the quota of a prefix.
func (c QuotaClient) SetQuota(ctx context.Context, prefix string, l Limits) (admin.Done, error) {
	query := url.Values{"prefix": {prefix}}
	for name, limit := range map[string]*int64{"keys": l.Keys, "bytes": l.Bytes} {
		if limit != nil {
			query.Set(name, fmt.Sprint(*limit))
		}
	}
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < 2*countWait {
		query.Set("wait", "0") // otherwise the caller might not learn that the quota was set
	}
	return c.Admin.Post(ctx, "/v1/quotas?"+query.Encode(), nil)
}

// DeleteQuota deletes the quota of a prefix.
func (c QuotaClient) DeleteQuota(ctx context.Context, prefix string) (admin.Done, error) {
	return c.Admin.Post(ctx, "/v1/quotas/delete?prefix="+url.QueryEscape(prefix), nil)
}

// Permitted returns the keys that a user may read, and the keys that the user may write.
func Permitted(auth *kv.Auth, name string) (read, write keyrange.Spans) {
	if auth.MayAdminister(kv.Caller{Name: name}) == nil {
		return keyrange.Spans{{}}, keyrange.Spans{{}}
	}
	user, _ := auth.User(name)
	return keyrange.Granted(user, auth.Role)
}

func (h handler) listQuotas(_ context.Context, r *http.Request) (any, error) {
	caller, _ := adminapi.CallerOf(r.Context())
	readable, writable := Permitted(h.Store.Auth(), caller.User)
	usable, list := readable.With(writable...), []Quota{}
	for _, q := range h.Store.Quotas() {
		keys := keyrange.Prefix([]byte(q.Prefix))
		if len(usable.Intersect(keyrange.Spans{keys})) == 0 {
			continue
		}
		hidden := !readable.Contains(keys)
		if hidden {
			q.Keys, q.Bytes = 0, 0
		}
		list = append(list, Quota{
			PrefixName:  nameOf(q.Prefix),
			MaxKeys:     q.MaxKeys,
			MaxBytes:    q.MaxBytes,
			Keys:        q.Keys,
			Bytes:       q.Bytes,
			Counting:    q.Counting,
			UsedRatio:   usedRatio(q),
			UsageHidden: hidden,
		})
	}
	return Quotas{list}, nil
}

// find returns the quota of a prefix, if it has one.
func (h handler) find(prefix string) (_ kv.Quota, found bool) {
	for _, q := range h.Store.Quotas() {
		if q.Prefix == prefix {
			return q, true
		}
	}
	return kv.Quota{}, false
}

func (h handler) setQuota(ctx context.Context, r *http.Request) (any, error) {
	query, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	prefix := query.Get("prefix")
	old, _ := h.find(prefix)
	maxKeys, keysErr := number(query, "keys", old.MaxKeys, math.MaxInt64)
	maxBytes, bytesErr := number(query, "bytes", old.MaxBytes, math.MaxInt64)
	if err := cmp.Or(keysErr, bytesErr); err != nil {
		return nil, err
	}
	if maxKeys == 0 && maxBytes == 0 {
		return nil, fmt.Errorf("%w: a quota needs a limit above 0; `muster quota delete` removes a quota", muster.ErrConfig)
	}
	if err := h.propose(ctx, prefix, maxKeys, maxBytes); err != nil {
		return nil, err
	}
	h.Log.Info("a quota was set", "prefix", prefix, "keys", maxKeys, "bytes", maxBytes)
	if query.Get("wait") != "0" {
		h.Changes.Await(ctx, countWait, func() bool { return !h.Store.NeedsQuotaCount() })
	}
	done := fmt.Sprintf("the quota of %q is %s", prefix, describeLimits(maxKeys, maxBytes))
	if q, _ := h.find(prefix); q.Counting {
		done += "; the existing keys are still being counted, as `muster quota list` shows"
	} else {
		done += fmt.Sprintf("; %s is used", Percent(usedRatio(q)))
	}
	return admin.Done{Done: done}, nil
}

func describeLimits(maxKeys, maxBytes int64) string {
	var limits []string
	if maxKeys == 1 {
		limits = append(limits, "1 key")
	} else if maxKeys > 1 {
		limits = append(limits, fmt.Sprint(maxKeys, " keys"))
	}
	if maxBytes > 0 {
		limits = append(limits, units.Bytes(maxBytes))
	}
	return strings.Join(limits, " and ")
}

func (h handler) deleteQuota(ctx context.Context, r *http.Request) (any, error) {
	query, err := parseQuery(r)
	if err != nil {
		return nil, err
	}
	prefix := query.Get("prefix")
	if _, found := h.find(prefix); !found {
		return nil, fmt.Errorf("%w: the prefix %q has no quota; `muster quota list` shows all quotas", muster.ErrRefused, prefix)
	}
	if err := h.propose(ctx, prefix, 0, 0); err != nil {
		return nil, err
	}
	h.Log.Info("a quota was deleted", "prefix", prefix)
	return admin.Done{Done: fmt.Sprintf("the quota of %q is deleted", prefix)}, nil
}

// propose proposes a command that sets the quota for prefix; see [kv.EncodeQuota].
func (h handler) propose(ctx context.Context, prefix string, maxKeys, maxBytes int64) error {
	command, err := kv.EncodeQuota(prefix, maxKeys, maxBytes)
	if err != nil {
		return fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	err = service.Propose(ctx, h.Node, h.RequestTimeout, command)
	if refusal, ok := status.FromError(err); ok && err != nil {
		return fmt.Errorf("%w: %s", muster.ErrRefused, strings.TrimPrefix(refusal.Message(), "muster: "))
	}
	return err
}

// countQuotas counts the keys of new quotas while this member leads. The next leader repeats an unfinished count.
func (h handler) countQuotas(ctx context.Context, _ uint64) {
	var command []byte // kept after a failed proposal, because the scan is expensive
	for h.Changes.Await(ctx, wait.NoTimeout, h.Store.NeedsQuotaCount) {
		var err error
		if command == nil {
			command, err = h.Store.CountQuota(ctx)
		}
		if err == nil && command != nil {
			err = service.Propose(ctx, h.Node, h.RequestTimeout, command)
		}
		if err == nil {
			command = nil
		} else if wait.Sleep(ctx, retryPause) == nil {
			h.Log.Warn("counting the keys of a quota has failed and will be retried", "err", err)
		}
	}
}
