// Package measure generates load, measures throughput, latency, CPU time and memory, and prints the results of several
// systems side by side.
//
// The caller provides one function that performs an operation, and one that reads the servers' resource usage.
//
// There are four kinds of load. [Plan] is a steady closed-loop load. [Work] is measured until the servers are idle
// again, and fails at the first error. [Pace] runs at a fixed rate and retries failures. [Arrivals] is an open-loop
// load without retries, for a system that may be overloaded.
//
// A window is the measured period after the warm-up. An operation counts if it ends within the window. Failed
// operations are counted separately, and affect neither rates nor latencies.
package measure
