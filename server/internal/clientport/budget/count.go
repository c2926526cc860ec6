package budget

import "sync"

const (
	lightParts = 64 // a host that holds at most 1/lightParts of a Count's limit is a light user
	spareParts = 4  // light users may exceed the limit by 1/spareParts of it
)

// Count limits how many things of one kind, such as watches, the clients of a member hold. It is safe for concurrent
// use.
//
// Hosts that hold few may exceed the limit by a quarter. So one client that leaks watches doesn't lock the others out.
type Count struct {
	limit int

	mu    sync.Mutex
	total int
	hosts map[string]int
}

// NewCount returns a Count with the given limit.
func NewCount(limit int) *Count { return &Count{limit: limit, hosts: map[string]int{}} }

// Take adds n to the count of a host if the limit allows it, and reports whether it did.
func (c *Count) Take(host string, n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	held, excess := c.hosts[host]+n, c.total+n-c.limit
	if excess > 0 && (held > c.limit/lightParts || excess > c.limit/spareParts) {
		return false
	}
	c.total, c.hosts[host] = c.total+n, held
	return true
}

// Release undoes [Count.Take], in whole or in part.
func (c *Count) Release(host string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total -= n
	if c.hosts[host] -= n; c.hosts[host] == 0 {
		delete(c.hosts, host)
	}
}
