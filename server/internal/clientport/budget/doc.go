// Package budget shares a member's memory for responses, and its processors for passwords and scans,
// among its clients.
//
// A request whose response needs more than [Small] bytes reserves them before it reads the
// store, and releases them as the response is sent. It waits if the [Budget] has no room.
// These rules keep the waits finite:
//
//   - A request that waits holds no reservation that only it can release, so there is no
//     deadlock. The transport releases the messages that it has queued.
//   - Clients are queued fairly. A request that fits may overtake the head of the queue, but may use the memory that
//     the head waits for only while earlier responses would block the head anyway. So neither a large request nor a
//     client with few requests starves.
//   - Large responses, medium ones and watches have separate shares of the budget. The
//     latter two may also use the share of large responses on the same terms.
//   - A response that is larger than its share is admitted when the share is unused.
//   - While requests wait, a client that does not read its response loses its connection.
package budget
