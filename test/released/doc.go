// Package released compiles the example programs of the last release with today's library, and runs one of them.
//
// The data that releases wrote is in test/process/testdata/released. The tests in test/process open it, and upgrade
// running clusters of the last release.
package released
