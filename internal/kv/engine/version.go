package engine

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
)

// The store relies on internals of this version of Pebble; docs/internals/pebble.md lists them. A program that embeds
// the store may be built with another version, and doesn't run the store's tests.
const (
	pebbleModule = "github.com/cockroachdb/pebble/v2"
	pebbleMinor  = "v2.1."
	testedPebble = pebbleMinor + "7"
	pinPebble    = "replace " + pebbleModule + " => " + pebbleModule + " " + testedPebble
)

// linkedPebble returns the module of Pebble in this program. Test binaries and some build systems record no modules;
// it then returns the tested version.
func linkedPebble() debug.Module {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == pebbleModule {
				return *m
			}
		}
	}
	return debug.Module{Path: pebbleModule, Version: testedPebble}
}

// refusePebble returns an error if m is another minor version of Pebble. Any dependency of a program can raise the
// version unnoticed. A replace directive is accepted, because only the program's author can write one.
func refusePebble(m debug.Module) error {
	if m.Replace != nil || strings.HasPrefix(m.Version, pebbleMinor) {
		return nil
	}
	return fmt.Errorf("kv: this program was built with Pebble %s, but the store relies on internals of Pebble %s: "+
		"add %q to the program's go.mod, run \"go mod tidy\", and build it again", m.Version, testedPebble, pinPebble)
}

// checkPebble is like refusePebble, but also logs a warning if m is not the tested version.
func checkPebble(m debug.Module, log *slog.Logger) error {
	if err := refusePebble(m); err != nil {
		return err
	}
	if m.Replace != nil {
		m = *m.Replace
	}
	if m.Path == pebbleModule && m.Version == testedPebble {
		return nil
	}
	log.Warn("kv: the store was not tested with this program's version of Pebble; pin the tested one in go.mod",
		"linked", m.Path+" "+m.Version, "tested", testedPebble, "pin", pinPebble)
	return nil
}
