// Mustersim runs simulated clusters with random faults. Each run is determined
// by a seed, and for a failed run the program prints how to repeat it. It is a
// tool for testing muster, not part of the product. See docs/internals/robustness.md.
//
//	mustersim -seeds 10000        run seeds 1 to 10000, on all cores
//	mustersim -seeds 50 -regions  run 50 clusters in two regions
//	mustersim -for 1h             run as many seeds as possible in an hour
//	mustersim -first 7 -v         run seed 7 and print its transcript
//	mustersim -first 7 -keep 3,9  run seed 7 with only these lines of its script
//
// The exit code is 1 if a seed fails, or if an event that should occur in some
// of the runs never did.
package main

import "github.com/musterhq/muster/server/test/simcmd"

func main() { simcmd.Main() }
