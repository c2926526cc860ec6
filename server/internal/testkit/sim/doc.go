// Package sim simulates clusters in one goroutine, from a seed.
//
// It runs the code of real members: package member, the Raft log, the snapshot
// store and the data directory. Only the clock, the network and the disks
// ([crashfs]) are simulated.
//
// In one run of five the state machine is package kv's store, with watches and
// leases. Its files are not on the simulated disks. In the other runs it holds a few
// registers. In another run of five, the clients also propose batches of commands (batches.go).
//
// The simulator is below server/ because it runs the server's package lessor, which Go lets no other folder
// import. The lessor renews leases without a quorum, and that is safe only with the timing of the core's
// elections, so one simulation must run both. Outside server/, the simulator would have to export its clock,
// processes and clients to a second package that simulates the leases.
//
// A [Run] founds a cluster. Clients and operators use the cluster while a [Script]
// of faults is carried out. Then all faults end, and the cluster must recover
// completely. The checker observes all members and checks the invariants after each
// step. The script is drawn before the run, so that [Shrink] can shorten a failing one.
//
// Seeds from [RegionSeeds] on have two regions with a delayed link. Their scripts also move
// the votes, and interrupt the moves (regions.go). Most of these runs end with the promotion
// of the standby region, and the return of the old one (promotion.go).
//
// The same seed and script always give the same transcript. So nothing here depends on
// the real time, the order of maps or unseeded random numbers. Raft draws its election
// timeouts from crypto/rand.Reader, which is global: a run replaces it, so a process
// can only do one run at a time. Snapshots are sent by two goroutines, because package
// snapshot needs them; the simulation waits until both are done.
package sim
