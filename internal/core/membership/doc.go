// Package membership plans the leader's next membership change: who becomes a
// voter, who becomes a learner, who is removed, and who should lead.
//
// [Plan] is a function from the [State] of the cluster and the [Policy] to one
// [Change], which may be empty, and the reasons for it. It keeps nothing between
// two calls. Package replica calls it on the leader every few ticks. [PlanRemove],
// [PlanPromote], [PlanLead] and [PlanStandDown] plan changes that somebody asks for, and
// [Forecast] answers what would happen without doing it. A Change is applied as a
// whole, with joint consensus if necessary (Raft thesis, section 4.3).
//
// [PlanJoin] decides whether a node that asks to join is refused, waits or is added.
//
// # Rules
//
//   - The planner promotes learners until there are [Target] voters, an odd number.
//     So one voter becomes three in one change, and three become five. All other
//     members are learners on standby. A member that the operator has requested as a
//     voter is promoted anyway, and with [Policy.AllVote] every member (requested.go).
//   - Durability matters more than an odd number. Removing a voter demotes no
//     other voter, and may leave two or four voters. They survive no more
//     failures than one or three, but store each write on one more disk.
//   - The planner promotes a learner only if it has caught up (Raft thesis, section
//     4.2.1) and has responded for a while, and if the previous voters are a
//     majority even if the new one fails at once. From one voter to three that is
//     impossible, so only one of the two new voters is assumed to fail. From one
//     to two it is impossible too, so that needs a request, Policy.MinCopies or a restore.
//     A requested voter, or a learner that replaces a removed or wiped voter, is
//     promoted as soon as it has caught up (vacancy.go).
//   - At most one voter has no data, and a member votes only if its role allows it
//     (witness.go).
//   - It promotes only members in [Policy.VoterZones], except in place of a failed
//     voter that is outside them too.
//   - A restored cluster grows back to the original's number of voters (restored.go).
//   - It never demotes the leader.
//   - It never leaves fewer voters than the operator has asked for (the cluster's
//     size), or fewer voters with data than [Policy.MinCopies] (size.go).
//   - The same state gives the same change. If nothing changes from outside, the
//     planner terminates and never undoes what it did.
//
// # Order
//
// Plan returns the first of these changes that applies:
//
//  1. Remove a member whose disk was lost and that has a replacement
//     (new_disk.go), or that was added and never responded (remove_learner.go).
//  2. Move votes and leadership into the voter zones (voter_zones.go). While a
//     voter is outside them, 3, 5 and 7 don't apply.
//  3. Demote voters above the target, or promote learners below it
//     (voter_count.go).
//  4. Replace dead voters by learners (replace_voter.go). Without a learner that
//     is ready, a dead voter keeps its vote, unless the cluster is larger than
//     its size. For a request, [Policy.MinCopies] or a restore, a standby
//     that replaces nobody is promoted before that demotion.
//  5. Move votes from crowded zones to emptier ones, and from a voter without data
//     to a learner with data (zones.go).
//  6. Remove learners that have been silent for long, if all voters work
//     (remove_learner.go).
//  7. Move leadership to a preferred zone (leader_zone.go).
//
// # Why the planner terminates
//
// Each change makes one of these numbers smaller, and none before it larger: the
// number of members; of voters above the target; of dead voters; of missing voters;
// the sum over all zones of the square of the number of their voters; the number
// of voters without data; the rank of the leader's zone.
//
// That holds once all voters are in the voter zones. They stay there, because no rule
// adds a vote outside them. Until then, the numbers are those of: members;
// voters outside the zones; voters that are dead or have lost their disk; learners;
// leaders outside the zones.
package membership
