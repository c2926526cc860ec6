// Package lessor expires and renews leases. Package kv replicates the leases. Only
// the leader counts how much time they have left.
//
// [Lessor] tracks the remaining times and decides when leases expire. It has no
// goroutine, so the simulator runs it too. [Keeper] runs a Lessor for a member: it
// takes the leases over when the member becomes the leader, proposes to revoke expired
// leases, and forwards renewals to the leader.
//
// # A leader that was replaced
//
// A leader may not know yet that there is a new one. Therefore
//
//   - it takes the leases over with a command in its term, and counts from when that
//     command is applied. By then, all decisions of earlier leaders are applied or will
//     be refused (kv.ErrLeaseTerm). In a cluster with a witness, it counts at once, and
//     writes that command before its first revocation;
//   - the commands that revoke leases carry its term, so that they are refused if a
//     later leader has taken the leases over;
//   - it renews only if a quorum has confirmed recently that it still leads (Raft
//     thesis, section 6.4).
//
// # Recent confirmations
//
// Asking a quorum for each renewal would be slow. So every leader gives the leases that
// it takes over extra time: the grace, which begins with its election. In return, a
// leader may renew leases without asking if a quorum confirmed it in this term, in a
// round that began less than [DefaultMaxAge] ago. That is a small part of the grace.
//
// This is why no lease expires early: say that the round began at c, that the leader
// renewed at r < c + grace, and that a new leader was elected at e. Then e > c, because
// the quorum still confirmed the old leader. The new leader expires the lease no earlier
// than e + grace + TTL > r + TTL. A renewal does not end the grace, because the old leader
// may have renewed the lease later. Leases granted by the new leader need no grace.
// The argument assumes no minimum time between c and e, so it also holds for a transfer of
// leadership, and for the early election after a leader seems to have crashed.
//
// A renewal without a quorum only promises that a lease exists that the leader knows. For
// any other lease, and if its log holds a revocation of the lease, the leader asks a
// quorum. So a leader that was not replaced never renews a lease that was reported as
// revoked. A replaced leader could, if e < r. With the default election timeout that needs a
// transfer of leadership, because followers wait for longer than DefaultMaxAge before any
// other election.
//
// # Slow commands
//
// Applying one command can take longer than a TTL, so renewals never wait for that. The leader gets a read
// index from a quorum, but doesn't wait until that index is applied. Instead it asks the store to predict the effect
// that the unapplied commands will have on the lease (kv.Store.LeaseOutlook). If the store can't predict it, the
// leader extends the lease, but doesn't acknowledge the renewal yet.
//
// A new leader that is still applying its log acknowledges renewals in the same way. It counts no time until it has
// taken the leases over, and then gives each lease its whole TTL.
//
// # Clocks
//
// To count the time of leases, the leader uses a monotonic clock. If the process was
// stopped, the gap counts for at most [maxStep], because renewals may have been missed.
// For the same reason the leader asks a quorum before each search for expired leases, and
// counts at most [maxQuorumWait] of that wait.
// To decide whether a confirmation is recent, all time counts: the larger value of the
// monotonic clock and the wall clock. This requires that
//
//   - the clocks of two members differ in speed by less than a quarter over one second;
//   - one of the two clocks continues while the machine sleeps. If a virtual machine is
//     paused with all its clocks, it may renew leases that another leader has expired,
//     for up to DefaultMaxAge after it continues;
//   - all members use the same grace. It is a constant for that reason.
//
// # Checkpoints
//
// A new leader gives a lease its whole TTL again. If leaders changed often, a long lease
// would never expire. So the leader regularly records the remaining time of long leases in
// the log, in a lease checkpoint. A renewal first resets the checkpoint.
package lessor
