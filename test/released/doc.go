// Package released tests that programs, scripts and configurations that were
// written for a release of muster go on working with today's.
//
//   - testdata lists everything that a release's packages export. TestReleasedAPI
//     compares each listing with today's packages, using golang.org/x/exp/apidiff.
//   - The examples of each release are compiled with today's library and run.
//   - TestReleasedLibrary runs the last release's tests of the library, unchanged,
//     against today's packages.
//   - TestReleasedCommands runs each release's own tests of its commands against
//     today's program. Without TEST_DEEP, it runs those of the first release, and
//     those of the last release that have changed since.
//   - server/cli/testdata/released lists the commands, flags, variables,
//     configuration keys and JSON fields; a test in server/cli looks for them.
//   - test/process/testdata/released has what a release wrote to disk, its metrics
//     and its HTTP paths; tests in test/process read them, and upgrade a running
//     cluster of the release, with and without a token, with a witness and quotas, and
//     with a witness token, a standby region and store format 2.
//
// Tests that build the programs of a release before the last run only with TEST_OLDER=1, which
// `make older-programs` sets, or with TEST_DEEP=1.
//
// # If a release's test of a command fails
//
//	TEST_DEEP=1 go test ./test/released -run TestReleasedCommands/0235ff49
//
// A failure means that a user's script may break, so fix the program if you can.
// Otherwise change the single expectation, in one of the files in testdata/commands.
// They are applied in this order:
//
//   - harness.txt, if the cause is the test itself, such as a mock or a timeout.
//   - wording.txt, if only a text for people has changed.
//   - behaviour.txt, for a deliberate change. Describe it in docs/operate/upgrading.md or CHANGELOG.md too.
//
// An edit looks like this. Several lines with the same sign form one text.
//
//	# The reason.
//	@ cmd/muster/*_test.go 1e92715 a3e23442
//	- a text in these files of these releases
//	+ the replacement for each occurrence
//
// # Adding a release
//
// Add the release to Releases in internal/testkit/testproc/released.go
// and run
//
//	go test ./test/released ./test/process -run TestMakeReleased -make-released
//
// Files of earlier releases stay as they are.
//
// Then add its commit to the edits in harness.txt that it needs: first those that run
// today's program, and those that keep tests away from addresses that aren't theirs.
// The edits of the previous release are the model. List the tests that never start the
// program in skipped.txt, and review skippedLibraryTests.
//
// A test that needs a release without some feature must name that release, and not
// LastRelease.
package released
