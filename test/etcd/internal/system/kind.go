// Package system starts clusters of real muster and etcd processes for tests. muster is
// built from this repository, and etcd from its Go module.
//
// Every process listens on loopback, keeps its data in the test's temporary directory, and
// is killed when the test ends.
package system

import "slices"

// Kind describes how to build and start a server: [Etcd], [Muster], or a variant of either.
type Kind struct {
	Name    string
	module  string // directory of the module to build it in, from the repository's root
	pkg     string // its main package
	args    func(self *Member) []string
	program string // path of a program to run instead of building one
	tls     *Files
	flags   []string // behind all others
	env     []string
	syncs   bool
	wrap    Wrapper
}

// Files holds the paths of the PEM files for mutual TLS on a server's client port. Clients
// need a certificate signed by CA, and may reuse the server's Cert and Key.
type Files struct{ CA, Cert, Key string }

// TLS returns a copy of k whose client port uses TLS with the files f.
func (k Kind) TLS(f Files) Kind {
	k.tls = &f
	return k
}

// With returns a copy of k that passes additional command-line flags to the server.
func (k Kind) With(flags ...string) Kind {
	k.flags = append(slices.Clone(k.flags), flags...)
	return k
}

// Env returns a copy of k that adds variables, as NAME=value, to the server's environment.
func (k Kind) Env(variables ...string) Kind {
	k.env = append(slices.Clone(k.env), variables...)
	return k
}

// Syncing returns a copy of k whose server syncs its writes, as in production. muster always does.
func (k Kind) Syncing() Kind {
	k.syncs = true
	return k
}

// A Wrapper wraps the start of a process, for example to slow down its syncs (see delay.Delay.Syncs).
type Wrapper func(start func() (ended <-chan struct{}, err error)) error

// Wrapped returns a copy of k whose processes are started by w.
func (k Kind) Wrapped(w Wrapper) Kind {
	k.wrap = w
	return k
}

// Program returns a copy of k that runs the existing binary at path, such as another
// release, instead of building the server.
func (k Kind) Program(path string) Kind {
	k.program = path
	return k
}

// Build builds the server and returns its path.
func (k Kind) Build() (string, error) {
	if k.program != "" {
		return k.program, nil
	}
	return Build(k.Name, k.module, k.pkg)
}

// Etcd and Muster are the two servers under test. Etcd is built with exactly the
// dependencies of its release. Muster is built from this repository.
var (
	Etcd   = Kind{Name: "etcd", module: "bench/etcdserver", pkg: "go.etcd.io/etcd/server/v3", args: etcdArgs}
	Muster = Kind{Name: "muster", module: ".", pkg: "./cmd/muster", args: musterArgs}
)

// Kinds returns Etcd and Muster, in that order.
func Kinds() []Kind { return []Kind{Etcd, Muster} }

// etcdArgs returns the command-line arguments for an etcd member. Except with
// [Kind.Syncing] they disable fsync, which is safe because the tests kill processes but never cut the power.
func etcdArgs(m *Member) []string {
	scheme, secure := "http", []string(nil)
	if f := m.kind.tls; f != nil {
		scheme = "https"
		secure = []string{"--cert-file=" + f.Cert, "--key-file=" + f.Key, "--trusted-ca-file=" + f.CA, "--client-cert-auth"}
	}
	args := slices.Concat(m.EtcdArgs(scheme, m.all), []string{"--bcrypt-cost=4", "--log-level=error"}, secure)
	if m.wiped {
		args = append(args, "--initial-cluster-state=existing")
	}
	if !m.kind.syncs {
		args = append(args, "--unsafe-no-fsync")
	}
	return args
}

func musterArgs(m *Member) []string {
	args := m.MusterArgs(m.all)
	if f := m.kind.tls; f != nil {
		args = append(args, "--tls-cert="+f.Cert, "--tls-key="+f.Key, "--tls-ca="+f.CA, "--tls-client-auth")
	}
	return args
}
