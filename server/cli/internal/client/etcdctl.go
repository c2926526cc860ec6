package client

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// etcdctlFlags holds etcdctl's global flags, except those that are aliases of muster flags.
type etcdctlFlags struct {
	dialTimeout       time.Duration
	insecureTransport bool
	loginToken        string
	discoverySRV      string
}

// ownNames maps flags of etcdctl to the flags of muster that have the same meaning.
var ownNames = map[string]string{"endpoints": "endpoint", "command-timeout": "timeout"}

func (e *etcdctlFlags) register(flags *pflag.FlagSet) {
	flags.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(ownNames[name], name))
	})
	hidden := pflag.NewFlagSet("", pflag.ContinueOnError)
	config.DurationVar(hidden, &e.dialTimeout, "dial-timeout", 0, "is added to --timeout")
	hidden.BoolVar(&e.insecureTransport, "insecure-transport", true, "if false, use TLS for endpoints without a scheme")
	hidden.StringVar(&e.loginToken, "auth-jwt-token", "", "login token for etcd's API, instead of --user")
	hidden.StringVarP(&e.discoverySRV, "discovery-srv", "d", "", "is not supported")
	hidden.String("discovery-srv-name", "", "has no effect")
	hidden.Bool("insecure-discovery", true, "has no effect")
	hidden.Bool("debug", false, "has no effect")
	config.Duration(hidden, "keepalive-time", 0, "has no effect")
	config.Duration(hidden, "keepalive-timeout", 0, "has no effect")
	config.SizeVar(hidden, new(int), "max-request-bytes", 0, "has no effect")
	config.SizeVar(hidden, new(int), "max-recv-bytes", 0, "has no effect")
	hidden.VisitAll(func(f *pflag.Flag) { f.Hidden = true })
	flags.AddFlagSet(hidden)
}

// etcdctlVariables lists the etcdctl flags whose ETCDCTL_* variables muster reads. "user" must precede "password".
var etcdctlVariables = []string{
	"endpoints", "cacert", "cert", "key", "insecure-skip-tls-verify", "insecure-transport", "user", "password",
	"auth-jwt-token", "command-timeout", "dial-timeout", "discovery-srv", "write-out", "hex",
}

// etcdctlVariable returns the name of the environment variable for a flag of etcdctl.
func etcdctlVariable(flag string) string {
	return "ETCDCTL_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Variables returns the environment variables for a flag of a client. The first has priority.
func Variables(flag string) (names []string) {
	if slices.Contains(config.ClientFlags, flag) || flag == "token-file" {
		names = append(names, config.Variable(flag))
	}
	for _, name := range etcdctlVariables {
		if cmp.Or(ownNames[name], name) == flag {
			names = append(names, etcdctlVariable(name))
		}
	}
	return names
}

// load sets flags from the environment. The command line has priority, and then muster's own variables. load returns
// the variable that has set each flag, by the flag's name in etcdctl.
func (e *etcdctlFlags) load(flags *pflag.FlagSet, env map[string]string) (sources map[string]string, _ error) {
	sources = map[string]string{}
	user := flags.Lookup("user")
	userGiven := user.Changed || env[config.Variable("user")] != ""
	for _, name := range etcdctlVariables {
		f := flags.Lookup(name)
		if f == nil || f.Changed {
			continue
		}
		switch set := slices.DeleteFunc(Variables(f.Name), func(v string) bool { return env[v] == "" }); {
		case len(set) == 0:
		case name == "password" && userGiven && strings.Contains(user.Value.String(), ":"): // --user has its own password
		case name == "write-out" && flags.Changed("output"):
		default:
			if err := config.SetFromVariable(f, set[0], env[set[0]]); err != nil {
				return nil, cmdline.Usagef("%w", err)
			}
			sources[name] = set[0]
		}
	}
	// Refuse --discovery-srv: ignoring it would send the command to the default endpoint, perhaps another cluster.
	if e.discoverySRV != "" && !flags.Changed("endpoint") && sources["endpoints"] == "" {
		return nil, cmdline.Usagef("--discovery-srv and ETCDCTL_DISCOVERY_SRV are not supported; name the members with --endpoints")
	}
	return sources, nil
}

// etcdctlSwitches are the global flags of etcdctl that take no value.
var etcdctlSwitches = []string{"--insecure-skip-tls-verify", "--insecure-transport", "--insecure-discovery", "--debug", "--hex"}

// WithSwitchValues returns args with "=true" appended to each of etcdctl's global boolean flags. Scripts put such flags
// before the subcommand, where cobra would mistake the subcommand for the flag's value.
func WithSwitchValues(args []string) []string {
	if len(args) == 0 || !strings.HasPrefix(args[0], "-") {
		return args
	}
	args = slices.Clone(args)
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		if slices.Contains(etcdctlSwitches, args[i]) {
			args[i] += "=true"
		}
	}
	return args
}
