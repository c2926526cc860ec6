// Package etcdflags translates etcd's flags, environment variables and configuration
// file into flags of `muster serve`.
package etcdflags

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/server/internal/config"
)

// ErrHelp and ErrVersion are returned by [Parse] if the command line asks for the help text
// or the version.
var (
	ErrHelp    = flag.ErrHelp
	ErrVersion = errors.New("version requested")
)

// Result is what [Parse] returns besides the flags of `muster serve`.
type Result struct {
	Notes   []string // for the log
	Ignored []string // flags that were given and have no effect
	WALDir  string   // --wal-dir
	Started bool     // the data directory is not new

	// NoCluster is non-nil if the flags don't specify a valid cluster to found or join. An existing member doesn't need
	// those flags, so the caller should treat the error as fatal only if the node is not yet a member.
	NoCluster error
	// LogRotation is the value of --log-rotation-config-json, or "" without --enable-log-rotation.
	LogRotation string
	// ForceNew is the value of --force-new-cluster.
	ForceNew bool
	// Discover finds the initial members, and sets the flags for them. It is nil unless one of etcd's discovery flags
	// is set. It calls report with progress messages, and may change the other fields of the Result.
	Discover func(ctx context.Context, report func(string)) error
	// Configure sets the fields of the node's configuration that have no flag.
	Configure func(*muster.Config)
}

// translator translates etcd's flags into the flags of `muster serve`.
type translator struct {
	given    map[string]string // values of etcd's flags, by name
	sources  map[string]string // the variable or the line of the file that gave each value; "" for the command line
	serve    *pflag.FlagSet
	hasToken bool // the environment has muster's token, with which the cluster issues certificates
	errs     []error
	Result

	existing   bool       // --initial-cluster-state is existing
	hasData    bool       // the node has founded or joined a cluster, or was restored
	peerListen []*url.URL // --listen-peer-urls
	peerAddr   string     // the peer address that the flags state, or "" if they state none
	network    peerNetwork
}

// Parse translates etcd's arguments and environment variables, and stores the result in the
// flag set of `muster serve`. As in etcd, the command line has priority over the
// environment, and a configuration file replaces both. Parse reports all errors at once.
//
// If there is a configuration file, edit may change the settings that were read from the
// file. Their keys are the names of etcd's flags.
func Parse(args []string, env map[string]string, serve *pflag.FlagSet, edit func(map[string]string)) (*Result, error) {
	t := &translator{given: map[string]string{}, sources: map[string]string{}, serve: serve}
	t.Configure = t.configure
	t.hasToken = env["MUSTER_TOKEN"] != "" || env["MUSTER_TOKEN_FILE"] != ""
	set := flag.NewFlagSet("etcd", flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, name := range Names() {
		define := set.Func
		if t.isBool(name) {
			define = set.BoolFunc
		}
		store := func(v string) error {
			if name == "feature-gates" { // the only flag whose values add up
				v = t.given[name] + "," + v
			}
			t.given[name] = v
			return nil
		}
		define(name, "", store)
		define("experimental-"+name, "", store)
	}
	for _, name := range obsolete {
		set.BoolFunc(name, "", func(string) error { t.Ignored = append(t.Ignored, "--"+name); return nil })
	}
	file := set.String("config-file", env["ETCD_CONFIG_FILE"], "")
	version := set.Bool("version", false, "")
	// etcd lacks these flags. Accept them anyway, because muster's error messages recommend them.
	joinOnly, witness := set.Bool("join-only", false, ""), set.Bool("witness", false, "")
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
	if *joinOnly {
		t.given["initial-cluster-state"] = "existing"
		t.set("join-only", "true")
	}
	if *witness {
		t.set("witness", "true")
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
	return slices.Contains(ignoredBools, name) || slices.Contains(alwaysOn, name) ||
		slices.Contains([]string{"force-new-cluster", "peer-client-cert-auth", "enable-log-rotation"}, name) ||
		strings.HasPrefix(name, "discovery-insecure-")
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
				t.given[name], t.sources[name] = env[variable], variable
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
		case slices.Contains(alwaysOn, name):
			t.alwaysOn(name)
		case slices.Contains(ignored, name) && v != "" && name+"="+v != "proxy=off", slices.Contains(ignoredBools, name) && !isFalse(v):
			t.Ignored = append(t.Ignored, "--"+name)
		case slices.Contains(sameFlags, name) && v != "":
			t.copy(name)
		}
	}
	t.existing = t.given["initial-cluster-state"] == "existing"
	t.identity()
	t.clientSecurity(t.clientAddresses())
	t.peers()
	t.featureGates()
	t.logging()
	t.ForceNew = t.isTrue("force-new-cluster")
	t.set("distributed-tracing-service-name", t.valueOr("distributed-tracing-service-name", "etcd"))
}

// configure implements [Result.Configure].
func (t *translator) configure(c *muster.Config) {
	options := private.Options(c)
	options.KeepClusterName, options.AdoptClusterName = true, t.existing
	c.Policy.AllVote, c.Policy.ListedOnly = true, true
	c.AllowUnauthenticated = true // each of etcd's URLs has a scheme
	options.InitialState = startup.StateNew
	if t.existing {
		options.InitialState = startup.StateExisting
	}
	options.Rename, options.AdvertiseUnspecified, options.Readvertise = true, true, t.readvertise
	if t.isSolitary() {
		foundAtOnce(c, t.peerListen[0].Port())
	}
	c.PeerTLS.Rolling, c.PeerTLS.PlainPeers = true, t.plainPeers()
	if t.network.hasSocket {
		c.Network = &t.network
	}
}

// copyGiven copies the value of each named etcd flag, if it is set, to its equivalent in `muster serve`.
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

// alwaysOn reports the flag as ignored if the user has set it to false.
func (t *translator) alwaysOn(name string) {
	if isFalse(t.given[name]) {
		t.Ignored = append(t.Ignored, "--"+name+"=false (always on)")
	}
}

func (t *translator) set(flag, v string) {
	if err := t.serve.Set(flag, v); err != nil {
		t.errorf("%w", config.FlagError(err))
	}
}

func (t *translator) identity() {
	name := t.valueOr("name", "default")
	dir := t.valueOr("data-dir", name+".etcd")
	if v, given := t.given["name"]; given && v == "" && hasStarted(".etcd") { // as in --name=$UNSET
		dir = t.valueOr("data-dir", ".etcd")
	}
	t.set("name", name)
	t.set("data-dir", dir)
	t.set("cluster", t.valueOr("initial-cluster-token", "etcd-cluster"))
	t.WALDir, t.Started, t.hasData = t.given["wal-dir"], hasStarted(dir), hasData(dir)
}

// valueOr returns the value of an etcd flag, or def if the flag is not set.
func (t *translator) valueOr(name, def string) string { return cmp.Or(t.given[name], def) }

// isTrue reports whether a boolean flag is set to true. It records an error for an
// invalid value, so that a typing error can't turn a security setting off.
func (t *translator) isTrue(name string) bool {
	b, err := strconv.ParseBool(t.valueOr(name, "false"))
	if err != nil {
		t.refuse(name, errors.New("want true or false"))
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
