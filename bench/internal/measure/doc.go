// Package measure runs a closed-loop load, measures throughput, latency, CPU time and
// memory, and prints the results of several systems side by side.
//
// The caller provides one function that performs an operation, and one that reads the
// resource usage of the servers.
//
// A Plan measures a period of a steady load. A Work measures a load from its start until the
// servers are idle again, and fails at the first error. A Pace measures the latencies at a
// fixed rate and retries failures. Arrivals do so for a system that may be overloaded.
//
// A window is the measured period after the warm-up. An operation counts if it ends
// within the window. Failed operations are counted separately, and affect neither rates
// nor latencies.
package measure
