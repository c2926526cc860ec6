// Package etcdflags translates etcd's flags, environment variables and configuration
// file into flags of `muster serve`.
package etcdflags

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/config"
)

// ErrHelp and ErrVersion are returned by [Parse] if the command line asks for the help text
// or the version.
var (
	ErrHelp    = flag.ErrHelp
	ErrVersion = errors.New("version requested")
)

// ErrNobodyToJoin means that a node must join an existing cluster but knows no other
// member's address. Founding a cluster instead would be unsafe: a node that lost its disk
// would create a second, empty cluster.
var ErrNobodyToJoin = errors.New("--initial-cluster-state is existing, but --initial-cluster lists only this member, " +
	"so there is nobody to join: add a member of the cluster to --initial-cluster, " +
	"or leave out --initial-cluster-state to found a cluster of one")

// Result holds the warnings that [Parse] has for the user.
type Result struct {
	Notes       []string // for the log
	Ignored     []string // flags that were given and have no effect
	WALDir      string   // --wal-dir
	JoinsNobody bool     // see [ErrNobodyToJoin]
}

// translator sets the flags of `muster serve`.
type translator struct {
	given    map[string]string // values of etcd's flags, by name
	serve    *pflag.FlagSet
	hasToken bool // the environment has muster's token, with which the cluster issues certificates
	errs     []error
	Result
}

// Parse translates etcd's arguments and environment variables, and stores the result in the
// flag set of `muster serve`. As in etcd, the command line has priority over the
// environment, and a configuration file replaces both. Parse reports all errors at once.
//
// If there is a configuration file, edit may change the settings that were read from the
// file. Their keys are the names of etcd's flags.
func Parse(args []string, env map[string]string, serve *pflag.FlagSet, edit func(map[string]string)) (*Result, error) {
	t := &translator{given: map[string]string{}, serve: serve}
	t.hasToken = env["MUSTER_TOKEN"] != "" || env["MUSTER_TOKEN_FILE"] != ""
	set := flag.NewFlagSet("etcd", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, name := range Names() {
		define := set.Func
		if t.isBool(name) {
			define = set.BoolFunc
		}
		store := func(v string) error { t.given[name] = v; return nil }
		define(name, "", store)
		define("experimental-"+name, "", store)
	}
	file := set.String("config-file", env["ETCD_CONFIG_FILE"], "")
	version := set.Bool("version", false, "")
	err := set.Parse(args)
	switch {
	case err != nil:
		return nil, fmt.Errorf("--etcd-flags: %w", err)
	case *version:
		return nil, ErrVersion
	case set.NArg() > 0:
		return nil, fmt.Errorf("--etcd-flags: %q is not a flag", set.Arg(0))
	}
	t.environment(env)
	if *file != "" {
		t.Notes = nil
		replaced := t.given
		t.given = map[string]string{}
		t.readFile(*file)
		edit(t.given)
		maps.DeleteFunc(replaced, func(name, v string) bool { return t.given[name] == v })
		if len(replaced) > 0 {
			t.Notes = slices.Insert(t.Notes, 0, "--config-file replaces all flags and environment variables of etcd; ignored: --"+
				strings.Join(slices.Sorted(maps.Keys(replaced)), " --"))
		}
	}
	if len(t.errs) == 0 {
		t.translate()
	}
	return &t.Result, errors.Join(t.errs...)
}

// isBool reports whether the named flag of etcd may be given without a value.
func (t *translator) isBool(name string) bool {
	if flag, _ := equivalent(name); flag != "" && name != "feature-gates" {
		return t.serve.Lookup(flag).Value.Type() == "bool"
	}
	return slices.Contains(ignoredBools, name) || name == "force-new-cluster"
}

// environment reads the variables ETCD_... for flags that are not on the command line.
func (t *translator) environment(env map[string]string) {
	var unknown []string
	for _, variable := range slices.Sorted(maps.Keys(env)) {
		name, ok := strings.CutPrefix(variable, "ETCD_")
		if !ok || name == "CONFIG_FILE" || name == "UNSUPPORTED_ARCH" {
			continue
		}
		name = strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(name, "_", "-")), "experimental-")
		if slices.Contains(Names(), name) {
			if _, given := t.given[name]; !given && env[variable] != "" {
				t.given[name] = env[variable]
			}
			continue
		}
		if similar := config.Closest(name, Names()); similar != "" {
			variable += " (did you mean ETCD_" + strings.ToUpper(strings.ReplaceAll(similar, "-", "_")) + "?)"
		}
		unknown = append(unknown, variable)
	}
	if len(unknown) > 0 {
		t.note("environment variables that etcd doesn't have were ignored: %s", strings.Join(unknown, ", "))
	}
}

func (t *translator) translate() {
	for _, name := range slices.Sorted(maps.Keys(t.given)) {
		v := t.given[name]
		switch {
		case refused[name] != "" && v != "" && !isFalse(v):
			t.errorf("--%s is not supported: %s", name, strings.ReplaceAll(refused[name], "`", ""))
		case slices.Contains(ignored, name) && name != "initial-cluster-state" || slices.Contains(ignoredBools, name):
			t.Ignored = append(t.Ignored, "--"+name)
		case slices.Contains(sameFlags, name):
			t.copy(name)
		}
	}
	t.identity()
	t.clientAddresses()
	t.clientSecurity()
	t.peers()
	t.featureGates()
	t.logging()
	t.set("distributed-tracing-service-name", t.valueOr("distributed-tracing-service-name", "etcd"))
}

// copy sets muster's equivalent of an etcd flag to the value that the user gave. It adds
// the unit to a duration that etcd takes as a plain number.
func (t *translator) copy(name string) {
	flag, _ := equivalent(name)
	v := t.given[name]
	if t.serve.Lookup(flag).Value.Type() == "duration" && v != "" && strings.Trim(v, "0123456789") == "" {
		switch name {
		case "heartbeat-interval", "election-timeout":
			v += "ms"
		case "auth-token-ttl":
			v += "s"
		default:
			v += "ns" // in configuration files
		}
	}
	if err := t.serve.Set(flag, v); err != nil {
		t.errorf("--%s %q: %w", name, t.given[name], config.ValueError(err))
	}
}

// copyGiven calls copy for each named flag that has a value.
func (t *translator) copyGiven(names ...string) {
	for _, name := range names {
		if t.given[name] != "" {
			t.copy(name)
		}
	}
}

// ignore records that the named flags have no effect, and why. It skips flags that the
// user did not set.
func (t *translator) ignore(reason string, names ...string) {
	var given []string
	for _, name := range names {
		if v := t.given[name]; v != "" && !isFalse(v) {
			given = append(given, "--"+name)
		}
	}
	if len(given) > 0 {
		t.Ignored = append(t.Ignored, fmt.Sprintf("%s (%s)", strings.Join(given, " "), reason))
	}
}

func (t *translator) set(flag, v string) {
	if err := t.serve.Set(flag, v); err != nil {
		t.errorf("%w", err)
	}
}

func (t *translator) identity() {
	name := t.valueOr("name", "default")
	dir := t.valueOr("data-dir", name+".etcd")
	t.set("name", name)
	t.set("data-dir", dir)
	t.set("cluster", t.valueOr("initial-cluster-token", "etcd-cluster"))
	t.WALDir = t.given["wal-dir"]
}

// featureGates reads a list such as InitialCorruptCheck=true,OtherGate=false.
func (t *translator) featureGates() {
	var noEffect []string
	for _, gate := range strings.Split(t.given["feature-gates"], ",") {
		name, v, _ := strings.Cut(strings.TrimSpace(gate), "=")
		on, err := strconv.ParseBool(v)
		switch {
		case name == "":
		case err != nil:
			t.errorf("--feature-gates %q: want NAME=true or NAME=false, separated by commas", gate)
		case name != "InitialCorruptCheck":
			noEffect = append(noEffect, name)
		case t.given["initial-corrupt-check"] == "":
			t.set("initial-corrupt-check", strconv.FormatBool(on))
		}
	}
	if len(noEffect) > 0 {
		t.Ignored = append(t.Ignored, "--feature-gates "+strings.Join(noEffect, ","))
	}
}

func (t *translator) logging() {
	if level := t.given["log-level"]; level == "dpanic" || level == "panic" || level == "fatal" {
		t.set("log-level", "error")
	} else {
		t.copyGiven("log-level")
	}
	if outputs := t.given["log-outputs"]; outputs != "" {
		list := strings.Split(outputs, ",")
		for i, o := range list {
			if o == "default" || o == "systemd/journal" {
				list[i] = "stderr"
			}
		}
		t.set("log-outputs", strings.Join(list, ","))
	}
	if t.given["log-format"] != "console" {
		t.copyGiven("log-format")
	}
}

// valueOr returns the value of an etcd flag, or def if the flag is not set.
func (t *translator) valueOr(name, def string) string { return cmp.Or(t.given[name], def) }

// isTrue reports whether a boolean flag is set to true. It records an error for an
// invalid value, so that a typing error can't turn a security setting off.
func (t *translator) isTrue(name string) bool {
	b, err := strconv.ParseBool(t.valueOr(name, "false"))
	if err != nil {
		t.errorf("--%s %q: want true or false", name, t.given[name])
	}
	return b
}

func isFalse(v string) bool {
	b, err := strconv.ParseBool(v)
	return err == nil && !b
}

// note adds a note for the log, unless it is there already.
func (t *translator) note(format string, args ...any) {
	if n := fmt.Sprintf(format, args...); !slices.Contains(t.Notes, n) {
		t.Notes = append(t.Notes, n)
	}
}

// errorf records an error, unless it is there already.
func (t *translator) errorf(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	if !slices.ContainsFunc(t.errs, func(e error) bool { return e.Error() == err.Error() }) {
		t.errs = append(t.errs, err)
	}
}
