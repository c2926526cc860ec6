// Package system builds muster, etcd and etcd's tools for tests, and starts clusters of them with package testproc.
// muster is built from this repository, and etcd from its Go module.
package system

import (
	"slices"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Kind describes how to build and start a server: [Etcd], [Muster], or a variant of either.
type Kind struct {
	Name   string
	module string          // directory of the module to build it in, from the repository's root
	pkg    string          // its main package
	config testproc.Config // without a program, Build builds one
	env    []string
	syncs  bool
}

// TLS returns a copy of k whose client port uses TLS with the files f.
func (k Kind) TLS(f testproc.TLSFiles) Kind {
	k.config.ClientTLS = &f
	return k
}

// With returns a copy of k that passes additional command-line flags to the server.
func (k Kind) With(flags ...string) Kind {
	k.config.Flags = append(slices.Clone(k.config.Flags), flags...)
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

// Wrapped returns a copy of k whose processes are started by w.
func (k Kind) Wrapped(w testproc.Wrapper) Kind {
	k.config.Wrap = w
	return k
}

// Program returns a copy of k that runs the existing binary at path, such as another
// release, instead of building the server.
func (k Kind) Program(path string) Kind {
	k.config.Program = path
	return k
}

// Build builds the server and returns its path.
func (k Kind) Build() (string, error) {
	if k.config.Program != "" {
		return k.config.Program, nil
	}
	return Build(k.Name, k.module, k.pkg)
}

// Etcd and Muster are the two servers under test. Etcd is built with exactly the
// dependencies of its release. Muster is built from this repository.
var (
	Etcd = Kind{
		Name:   "etcd",
		module: "bench/etcdserver",
		pkg:    "go.etcd.io/etcd/server/v3",
		config: testproc.Config{Kind: testproc.KindEtcd},
	}
	Muster = Kind{Name: "muster", module: ".", pkg: "./cmd/muster"}
)

// Kinds returns Etcd and Muster, in that order.
func Kinds() []Kind { return []Kind{Etcd, Muster} }
