package console

import (
	"bytes"
	"context"
	"sync"
)

const (
	// tableRows is the number of rows in one page of a table of leases or locks.
	tableRows = 50
	// maxCountedKeys is the maximum number of keys that the web console counts for each lease.
	maxCountedKeys = 1000
)

// table is one page of the web console's list of leases or locks.
type table struct {
	Rows       []row `json:"rows"`
	Total      int   `json:"total"`           // the number of rows in all pages
	Lease      *row  `json:"lease,omitempty"` // the requested lease, if it exists
	Incomplete bool  `json:"incomplete"`      // there are too many keys to read
	Stale      bool  `json:"stale"`

	keyBytes int
}

// row describes a lease, a key, or a lock with its oldest key.
type row struct {
	Lease   int64  `json:"lease,string,omitempty"`
	Granted int64  `json:"granted,omitempty"` // the lease's TTL in seconds
	Left    *int64 `json:"left,omitempty"`    // seconds; negative: expired or revoked; nil: unknown
	Count   int    `json:"count"`             // of a lease's keys, or of the clients that hold or wait for a lock
	Key     []byte `json:"key,omitempty"`
	Value   []byte `json:"value,omitempty"` // at most previewBytes
	Size    int    `json:"size"`            // of the whole value
	Created int64  `json:"created,string,omitempty"`
	Lock    []byte `json:"lock,omitempty"`    // the prefix of a lock's keys
	Foreign bool   `json:"foreign,omitempty"` // Key has that prefix, but belongs to no client of the lock
}

func (t *table) add(r row) {
	t.Rows = append(t.Rows, r)
	t.keyBytes += len(r.Key) + len(r.Lock)
}

func (t *table) full() bool { return len(t.Rows) == tableRows || t.keyBytes >= pageBytes }

// readTable calls fill to build a table of leases or locks for the web console, and adds the TTLs of the leases. It
// requires the role root, because a lease may have keys that other users must not read.
func (c *Console) readTable(ctx context.Context, fill func(*table) error) (t table, err error) {
	stale, err := c.read(ctx, func(u user) error {
		if err := u.auth.MayAdminister(u.caller); err != nil {
			return err
		}
		select {
		case c.scanning <- struct{}{}:
			defer func() { <-c.scanning }()
		case <-ctx.Done():
			return ctx.Err()
		}
		t = table{Rows: []row{}}
		return fill(&t)
	})
	if t.Stale = stale; err == nil {
		c.addTTLs(ctx, &t)
	}
	return t, err
}

// addTTLs sets the granted and the remaining TTL of each lease in t. Only the leader knows the remaining TTL.
func (c *Console) addTTLs(ctx context.Context, t *table) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	var requests sync.WaitGroup
	defer requests.Wait()
	add := func(r *row) {
		lease, _ := c.Store.Lease(r.Lease)
		if r.Granted = lease.TTL; r.Lease == 0 || t.Stale {
			return
		}
		requests.Go(func() {
			if left, _, ok, err := c.LeaseLeft(ctx, r.Lease); err == nil {
				if r.Left = &left; !ok {
					left = -1
				}
			}
		})
	}
	for i := range t.Rows {
		add(&t.Rows[i])
	}
	if t.Lease != nil {
		add(t.Lease)
	}
}

type leasesRequest struct {
	ID     *int64 `json:"id,string"` // nil: list all leases
	Offset int    `json:"offset"`    // the number of rows to skip
}

func (leasesRequest) keys() (key, end []byte) { return listRequest{}.keys() }

// leases returns one page of the leases, or of the keys of one lease.
func (c *Console) leases(ctx context.Context, r leasesRequest) (table, error) {
	return c.readTable(ctx, func(t *table) error {
		if r.ID == nil {
			return c.listLeases(ctx, t, r.Offset)
		}
		if _, ok := c.Store.Lease(*r.ID); ok {
			t.Lease = &row{Lease: *r.ID}
		}
		return c.Store.EachLeaseKey(ctx, *r.ID, func(key []byte) error {
			if t.Total++; t.Total > r.Offset && !t.full() {
				key = bytes.Clone(key)
				t.add(row{Key: key, Lock: lockOf(key, *r.ID)})
			}
			return nil
		})
	})
}

// listLeases fills t with leases in the order of their IDs, each with its first key.
func (c *Console) listLeases(ctx context.Context, t *table, offset int) error {
	all := c.Store.Leases()
	t.Total = len(all)
	for i := max(offset, 0); i < len(all) && !t.full(); i++ {
		r := row{Lease: all[i].ID}
		err := c.Store.EachLeaseKey(ctx, r.Lease, func(key []byte) error {
			if r.Count++; r.Count == 1 {
				r.Key = bytes.Clone(key)
			}
			return stopIf(r.Count > maxCountedKeys)
		})
		if ignoreStop(err) != nil {
			return err
		}
		t.add(r)
	}
	return nil
}
