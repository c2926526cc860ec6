package console

import (
	"bytes"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/service/space"
)

const (
	// A page of a list ends after pageEntries entries, or when its keys have pageBytes bytes.
	pageEntries = 100
	pageBytes   = 1 << 20
)

type listRequest struct {
	Prefix []byte `json:"prefix"`
	From   []byte `json:"from"` // Next of the previous page
	Flat   bool   `json:"flat"` // list all keys instead of grouping them into folders
}

func (r listRequest) keys() (key, end []byte) { return r.Prefix, keyrange.Prefix(r.Prefix).End() }

type listResponse struct {
	Entries []entry `json:"entries"`
	Next    []byte  `json:"next"` // the first key of the next page; nil on the last page
	Stale   bool    `json:"stale"`
	// Readable says whether the user may read "all", "some" or "none" of the possible keys with the prefix.
	Readable string `json:"readable"`
}

// entry is a key or a folder in a listing. A folder groups the keys that share the next path segment after the
// requested prefix.
type entry struct {
	Key    []byte `json:"key"`
	Folder bool   `json:"folder"`
}

// list returns one page of the keys under a prefix, omitting those that the user may not read.
func (c *Console) list(ctx context.Context, r listRequest) (listResponse, error) {
	var resp listResponse
	stale, err := c.read(ctx, func(u user) (err error) {
		resp, err = c.listPage(ctx, u, r)
		return err
	})
	resp.Stale = stale
	return resp, err
}

// listPage reads one page of keys and folders from the store. It seeks once for each entry, so its cost does not
// depend on how many keys a folder has.
func (c *Console) listPage(ctx context.Context, u user, r listRequest) (listResponse, error) {
	resp, size := listResponse{Entries: []entry{}, Readable: "some"}, 0
	all := keyrange.Prefix(r.Prefix)
	readable, _ := space.Permitted(u.auth, u.caller.Name)
	if readable = readable.Intersect(keyrange.Spans{all}); len(readable) == 0 {
		resp.Readable = "none"
	} else if readable.Contains(all) {
		resp.Readable = "all"
	}
	for rest := all.Intersect(keyrange.Span{From: r.From}); len(readable) > 0; {
		key, err := c.firstKey(ctx, rest.Intersect(readable[0]))
		if err != nil {
			return resp, err
		}
		if key == nil {
			readable = readable[1:]
			continue
		}
		if err := u.auth.MayRead(u.caller, key, nil); err != nil {
			return resp, err
		}
		if len(resp.Entries) == pageEntries || size >= pageBytes {
			resp.Next = key
			break
		}
		e := entry{Key: key}
		rest.From = keyrange.After(key)
		if i := bytes.IndexByte(key[len(r.Prefix):], '/'); i >= 0 && !r.Flat {
			e = entry{Key: key[:len(r.Prefix)+i+1], Folder: true}
			rest.From = keyrange.Prefix(e.Key).To
		}
		resp.Entries = append(resp.Entries, e)
		size += len(e.Key)
	}
	return resp, nil
}

// errStop ends a scan of the store early.
var errStop = errors.New("stop the scan")

func stopIf(done bool) error {
	if done {
		return errStop
	}
	return nil
}

func ignoreStop(err error) error {
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}

// firstKey returns the first key in s, or nil. It stops a stream after the first part,
// because a Range with a limit would go on to count all keys in s.
func (c *Console) firstKey(ctx context.Context, s keyrange.Span) (key []byte, err error) {
	r := &pb.RangeRequest{Key: s.From, RangeEnd: s.End(), KeysOnly: true}
	err = c.Store.RangeStream(ctx, r, 1, func(part *pb.RangeResponse) error {
		if len(part.Kvs) > 0 {
			key = part.Kvs[0].Key
		}
		return errStop
	})
	return key, ignoreStop(err)
}
