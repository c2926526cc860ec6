// Package depth tells tests how much work to do. By default they are quick: they try few seeds, rounds and states.
// With TEST_DEEP=1 in the environment, which `make gate` sets, they run at full depth.
//
// TEST_SLOW=1 selects a level in between, which CI runs. It adds the slow tests: those that take about a second of CPU
// time or more and reach little code that quick tests don't, and those that repeat a quick test with real processes, an
// earlier release or other seeds. Most slow tests get the race detector only at full depth, so keep a test of
// concurrency quick.
package depth

import (
	"flag"
	"os"
	"path"
	"reflect"
	"runtime"
	"strings"

	"github.com/musterhq/muster/internal/testkit/race"
)

// Variable is the environment variable that, if not empty, makes tests run exhaustively.
const Variable = "TEST_DEEP"

// Full reports whether tests run exhaustively, as TEST_DEEP requests. Call it while a test runs: go test's cache does
// not notice a variable that is read earlier.
func Full() bool { return os.Getenv(Variable) != "" }

// Pick returns full if TEST_DEEP is set and the race detector is off. Otherwise it returns quick.
func Pick[T any](quick, full T) T {
	if Reduced() {
		return quick
	}
	return full
}

// Reduced reports whether tests should do less work. It is true in quick mode and under the race detector, which is
// about ten times slower and gains nothing from extra repetitions.
func Reduced() bool { return !Full() || race.Enabled }

// Share returns an eighth of n, rounded up, if [Reduced] is true, and n otherwise.
func Share(n int) int {
	if Reduced() {
		return (n + 7) / 8
	}
	return n
}

// Quick reports whether tests run at the default level, with neither TEST_DEEP nor TEST_SLOW set.
func Quick() bool { return !Full() && os.Getenv("TEST_SLOW") == "" }

// Slow skips a test or a subtest if [Quick] is true.
func Slow(t interface{ Skip(...any) }) {
	if Quick() {
		t.Skip("slow: `make slow` or TEST_SLOW=1 runs it")
	}
}

// Seeds returns how many of n seeds a test should try: Share(n), or a quarter of that, rounded up, if [Quick] is true.
func Seeds(n int) int {
	if Quick() {
		return (Share(n) + 3) / 4
	}
	return Share(n)
}

// NoRace skips a test under the race detector, except at full depth. It is for tests that are costly there, and run the
// same goroutines as cheaper tests do: with more data, for a longer time, or with many faults or inputs.
func NoRace(t interface{ Skip(...any) }) {
	if race.Enabled && !Full() {
		t.Skip("costly under the race detector: TEST_DEEP=1 runs it")
	}
}

// RaceOnly limits a package to the given test functions when the race detector is on. With no arguments, no test runs.
// The flag -run overrides the limit. TestMain calls RaceOnly before the flags are parsed.
func RaceOnly(tests ...any) {
	if !race.Enabled {
		return
	}
	var names []string
	for _, test := range tests {
		qualified := runtime.FuncForPC(reflect.ValueOf(test).Pointer()).Name()
		names = append(names, strings.TrimPrefix(path.Ext(qualified), "."))
	}
	_ = flag.Set("test.run", "^("+strings.Join(names, "|")+")$") // fails only outside a test
}
