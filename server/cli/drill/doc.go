// Package drill tests the whole server in virtual time, with all features and faults together. It has only
// tests. It is below server/cli because it configures the servers with the flags of `muster serve`.
//
// A seed determines the size of a cluster, its settings, its clients, and a few episodes. An episode consists
// of up to three overlapping faults and operator actions. After each episode the cluster must heal
// by itself, or when the operator follows `muster why`. The clients check each response, and more checks
// follow at the end.
//
// Each cluster is old: it starts with compacted history, and is compacted all the time. etcd's Go client holds a quiet
// watch and waits for a lock throughout. A watch of that client may end only for a cause of its own; watchends_test.go
// defines the causes.
//
// Each of these files has a table, and a new feature adds a few lines to one of them:
//
//	settings_test.go    flags, and what is done once after the founding
//	clients_test.go     clients that run all the time
//	faults_test.go      faults
//	steps_test.go       steps of an operator
//	regions_test.go     faults and steps that need two regions
//	heal_test.go        what the operator does about each reason of `muster why`
//	checks_test.go      checks at the end of a run
//	situations_test.go  rare situations that a long drill must reach
//
// `go test` runs one seed, and `make virtual-drill` runs 200. To run one seed 20 times:
//
//	go test ./server/cli/drill -first SEED -runs 1 -count 20
//
// One run in ten has two regions with a delayed link, and adds moves, partitions and promotions. To run only these:
//
//	go test ./server/cli/drill -runs 20 -with regions
//
// A seed always gives the same script of faults, but not the same history, because Go chooses at random in
// select statements and maps. So a run that fails keeps its script and the logs of all servers in a file.
package drill
