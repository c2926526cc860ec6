package servecmd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/network/certs"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// Healthcheck returns the command `muster healthcheck`.
func Healthcheck(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "healthcheck",
		Short: "Check whether a member is ready for clients",
		Long: `Check whether a member is ready for clients. The exit code is 0 if
it is ready, and 1 otherwise. A member is not ready without a quorum, so use --live where
a failed check restarts the container or hides it from the other members.

--endpoint or MUSTER_ENDPOINT names the member. Of several endpoints, exactly one must
belong to a member on this machine. A container that runs a member ignores the
MUSTER_ENDPOINT with which it was started. ETCDCTL_ENDPOINTS has no effect.

Without an endpoint, the command finds the member's process, and takes the address and the
certificates from the configuration of that process. It fails if it finds several
processes. If it finds none, it uses its own environment variables.`,
		Args: cmdline.NoArgs,
	}
	remoteFlags := pflag.NewFlagSet("", pflag.ContinueOnError)
	remote := client.New(remoteFlags, p.Network)
	for _, name := range []string{"endpoint", "cacert", "cert", "key", "insecure-skip-tls-verify", "token-file"} {
		cmd.Flags().AddFlag(remoteFlags.Lookup(name))
	}
	cmd.Flags().SetNormalizeFunc(remoteFlags.GetNormalizeFunc())
	endpoint := cmd.Flag("endpoint")
	endpoint.Usage, endpoint.DefValue = "client address of the member (default: the one on this machine; env MUSTER_ENDPOINT)", "[]"
	timeout := config.Duration(cmd.Flags(), "timeout", 4*time.Second, "how long to wait for a response")
	live := cmd.Flags().Bool("live", false, "check only that the member runs and responds, which needs no quorum")
	out := cmdline.NewPrinter(p.Out, cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		want := readiness
		if *live {
			want = liveness
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), *timeout)
		defer cancel()
		members := findMembers()
		var named *client.Client
		if endpoint.Changed || namesMember(p.Env, members) {
			_ = remoteFlags.Set("user", "") // the check needs no login, so it must not ask for a password
			if err := remote.Complete(remoteFlags, p.Env, nil, p.Err); err != nil {
				return err
			}
			named = remote
		} else if len(members) == 0 {
			args, _ := ContainerCommand("entrypoint", nil, p.Env)
			members = []containerMember{{Args: args[1:], Env: p.Env, Dir: "."}}
		}
		if err := want.checkOne(ctx, p.Network, members, named); err != nil {
			return err
		}
		return out.Print(map[string]string{"state": want.state}, func(w io.Writer) { fmt.Fprintln(w, want.state) })
	}
	return cmd
}

// namesMember reports whether the health check should use MUSTER_ENDPOINT as the member's address. It ignores a
// container-wide value, which may point to a service that routes only to healthy members. The check could then never
// pass.
func namesMember(env map[string]string, local []containerMember) bool {
	name := config.Variable("endpoint")
	return env[name] != "" && !(InContainer(env) && len(local) == 1 && local[0].Env[name] == env[name])
}

// checkOne checks the health of the member at the given client's endpoint, or of the only local member if the client is
// nil. It returns an error if the choice is ambiguous.
func (p healthProbe) checkOne(ctx context.Context, host address.Host, local []containerMember, named *client.Client) error {
	var chosen server.Config
	var dir string
	var addrs []string
	for _, m := range local {
		cfg, err := memberConfig(m)
		if err != nil && named == nil {
			return fmt.Errorf("read the configuration of the member: %w", err)
		}
		if named == nil || err == nil && slices.ContainsFunc(named.Endpoints, func(e string) bool { return servesAt(cfg, e) }) {
			chosen, dir, addrs = cfg, m.Dir, append(addrs, cfg.Listen)
		}
	}
	switch {
	case len(addrs) == 1:
		if err := os.Chdir(dir); err != nil {
			return err
		}
		return p.check(ctx, host, chosen)
	case named != nil && len(named.Endpoints) == 1:
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.path, nil)
		if err != nil {
			return err
		}
		resp, err := named.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return p.result(named.Addr, resp)
	case named != nil:
		addrs = named.Endpoints
	}
	return cmdline.WithHint(fmt.Errorf("several members could be meant: %s", strings.Join(addrs, ", ")),
		"Name one with --endpoint or MUSTER_ENDPOINT.")
}

// servesAt reports whether the configuration of a local member shows that endpoint is its client address.
func servesAt(cfg server.Config, endpoint string) bool {
	want, _ := address.Parse(endpoint) // the client has checked it
	loopback := address.IsLoopback(want.Host)
	return slices.ContainsFunc(address.List(cfg.Listen+","+cfg.Advertise), func(s string) bool {
		own, err := address.Parse(s)
		return err == nil && own.Port == want.Port && (own.Lower().Host == want.Host || loopback && address.Unspecified(own.Host))
	})
}

// memberConfig returns the configuration of a running member. It changes to the member's
// working directory, because file names may be relative.
func memberConfig(m containerMember) (server.Config, error) {
	if err := os.Chdir(m.Dir); err != nil {
		return server.Config{}, err
	}
	var etcd *containerSettings
	var err error
	args := EtcdArgs(slices.Concat([]string{"serve"}, m.Args))
	if args[0] == EtcdCommand {
		if etcd, err = etcdSettings(m.Env, isMounted); err != nil {
			return server.Config{}, err
		}
	}
	flags, _, err := parseServe(args[1:], m.Env, etcd)
	if err != nil {
		return server.Config{}, err
	}
	cfg, err := flags.ServerConfig(nil)
	if flags.StatefulSetTokenFile() != "" {
		cfg.Node.Token = "in the Secret" // the check needs to know only that there is a token
	}
	return cfg, err
}

// healthAddress returns an address at which a member serves /readyz. It prefers an address
// without TLS, which needs no client certificate.
func healthAddress(cfg server.Config) (network, addr string, secure bool) {
	for _, listen := range address.List(cfg.Listen + "," + cfg.ListenMetrics) {
		scheme, rest, ok := strings.Cut(listen, "://")
		if scheme = strings.ToLower(scheme); !ok {
			scheme, rest = "", listen
		}
		network, addr = "tcp", strings.TrimSuffix(rest, "/")
		if scheme == "unix" || scheme == "unixs" {
			network = "unix"
		}
		secure = scheme != "http" && scheme != "unix" && (cfg.TLS.CertFile != "" || cfg.TLS.Auto || cfg.Node.Token != "")
		if !secure {
			break
		}
	}
	return network, addr, secure
}

// healthProbe is the path of a health endpoint, and a word for the state of a member that passes the check.
type healthProbe struct{ path, state string }

var (
	readiness = healthProbe{"/readyz", "ready"}
	liveness  = healthProbe{"/livez", "alive"}
)

// check returns an error unless the local member with this configuration passes the probe.
func (p healthProbe) check(ctx context.Context, host address.Host, cfg server.Config) error {
	network, addr, secure := healthAddress(cfg)
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return address.Dial(ctx, host, network, addr) // 0.0.0.0 means this machine
		},
		// Skip verification: the certificate may not list the local address, and the request has no secret.
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}
	url := "http://localhost" + p.path
	if secure {
		url = "https://localhost" + p.path
	}
	needsCert := secure && cfg.TLS.CAFile != "" && !cfg.TLS.NoClientAuth
	if c := cfg.TLS; needsCert && c.CertFile != "" {
		files := certs.Files{Cert: c.CertFile, Key: c.KeyFile, ClientCert: c.ClientCertFile, ClientKey: c.ClientKeyFile}
		own, err := files.LoadWith(certs.ReadKeyPair, x509.ExtKeyUsageClientAuth)
		if err != nil {
			return err
		}
		transport.TLSClientConfig.Certificates = []tls.Certificate{own.Certificate}
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if hosts := cfg.HTTP.HostWhitelist; len(hosts) > 0 && hosts[0] != "*" {
		req.Host = hosts[0]
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		err = fmt.Errorf("no response from %s: %w", addr, err)
		if needsCert {
			return cmdline.WithHint(err,
				"If the member does not accept its own certificate from a client, give it a metrics address\n"+
					"without TLS: MUSTER_LISTEN_METRICS=http://127.0.0.1:2381.")
		}
		return err
	}
	defer resp.Body.Close()
	return p.result(addr, resp)
}

// result returns an error unless resp shows that the member at addr passed the health check.
func (p healthProbe) result(addr string, resp *http.Response) error {
	if resp.StatusCode != http.StatusOK {
		reason, err := io.ReadAll(io.LimitReader(resp.Body, 4096))
		return errors.Join(fmt.Errorf("the member at %s is not %s:\n%s", addr, p.state, reason), err)
	}
	return nil
}
