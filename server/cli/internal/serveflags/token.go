package serveflags

import (
	"cmp"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/config"
)

func (f *Flags) registerToken(set *pflag.FlagSet) {
	set.StringVar(&f.tokenFile, "token-file", "",
		"file with the cluster token from muster token new, the same on all nodes; the recommended way to TLS: "+
			"the cluster issues its own certificates for both ports; on a witness, the output of muster token witness")
	set.StringVar(&f.token, "token", "",
		"the cluster token itself; other users of this machine can see a command line, so set it as MUSTER_TOKEN")
	set.BoolVar(&f.podToken, "statefulset-token", false,
		"with --statefulset, take the cluster token from the Secret NAME-cluster, where the first pod creates it, "+
			"and copy it to --token-file")
	set.BoolVar(&f.Server.Node.AllowUnauthenticated, "allow-unauthenticated", false,
		"run without a cluster token or certificates outside loopback, so that anyone who reaches a port can join, read and write; "+
			"http:// in --listen or --peer-listen allows that for one address")
	set.StringSliceVar(&f.Server.TLS.Names, "tls-names", nil,
		"more host names and IP addresses by which clients reach this member, such as those of a load balancer; "+
			"for the certificate of --token-file or --auto-tls")
	config.DurationVar(set, &f.Server.Node.CertificateTTL, "cert-ttl", 0,
		"how long the certificates of this member are valid; they are renewed after a third of that time (default 7d)")
}

// StatefulSetTokenFile returns the file to which a pod copies the cluster token from its Kubernetes Secret, or ""
// without --statefulset-token.
func (f *Flags) StatefulSetTokenFile() string {
	if !f.podToken {
		return ""
	}
	return f.tokenFile
}

// applyToken sets the cluster token in cfg.
func (f *Flags) applyToken(cfg *server.Config) (err error) {
	var fromFile, direct string
	if f.podToken { // the pod sets the token when it has read its Secret
		if !f.StatefulSet || f.tokenFile == "" || f.set.Changed("token") {
			return wording.Errorf("{--statefulset-token} needs {--statefulset} and {--token-file}, and can't be used with {--token (MUSTER_TOKEN)}")
		}
	} else if f.tokenFile != "" {
		if fromFile, err = config.ReadToken(f.tokenFile); err != nil {
			return wording.Errorf("{--token-file}: %w", err)
		}
	} else if f.set.Changed("token-file") { // perhaps an unset variable of a script, which must not turn TLS off
		return wording.Errorf("{--token-file}: the file name is empty")
	}
	if f.set.Changed("token") {
		if direct, err = config.CheckToken(f.token); err != nil {
			return wording.Errorf("{--token (MUSTER_TOKEN)}: %w", err)
		}
	}
	if fromFile != "" && direct != "" && fromFile != direct {
		return wording.Errorf("{--token-file} and {--token (MUSTER_TOKEN)} hold different cluster tokens; give only one")
	}
	if cfg.Node.Token = cmp.Or(fromFile, direct); cfg.Node.Token == "" && !f.podToken {
		return nil
	}
	private.Options(&cfg.Node).TokenSource = config.Source(f.set, "token-file")
	if direct != "" && fromFile == "" {
		private.Options(&cfg.Node).TokenSource = config.Source(f.set, "token")
	}
	if w := config.TokenFileWarning(f.tokenFile, fromFile); w != "" && cfg.Node.Logger != nil {
		cfg.Node.Logger.Warn(w)
	}
	return f.applyWitnessToken(&cfg.Node)
}

// applyWitnessToken takes the node's name from its token, if that is a witness token. It returns an error if a flag
// contradicts that token.
func (f *Flags) applyWitnessToken(n *muster.Config) error {
	token, _ := muster.ParseToken(n.Token) // it was checked, or is empty
	w := token.Witness
	switch {
	case w.Addr == "":
		return nil
	case n.Role != cluster.Witness && f.set.Changed("role"), n.Single, f.StatefulSet:
		return wording.Errorf("{--token-file} has a witness token, with which a node can only join as the witness %q", w.Name)
	case cmp.Or(n.Name, w.Name) != w.Name, cmp.Or(n.Zone, w.Zone) != w.Zone:
		return wording.Errorf("the witness token is for the name %q and the zone %q; leave out {--name} and {--zone}, "+
			"or make another token with `muster token witness`", w.Name, w.Zone)
	}
	n.Name = w.Name
	return nil
}
