// Package process tests the muster program as its users run it: as several processes
// with real sockets and disks, with etcd's client, kill -9 and wiped directories.
//
// Tests run in parallel, except those that depend on timing, count elections, or write
// as fast as they can.
//
// Some tests need root, and iproute2 or strace. Without these they are skipped, or fail
// if MUSTER_REQUIRE_ROOT_TESTS=1 is set, as in CI.
package process
