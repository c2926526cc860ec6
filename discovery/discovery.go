// Package discovery defines how a node finds the addresses of possible peers.
//
// The addresses may be incomplete or out of date, and may include the node's own. The node
// contacts every address, and continues to do so even if the provider no longer reports it. It
// founds no cluster while an address of the provider's latest result doesn't respond.
//
// The providers are in packages below this one. You can also write your own, and test it with
// package discoverytest. Package spec creates a provider from text, such as dns:example.org.
package discovery

import "context"

// Provider is a source of addresses. Each provider is used by one node only.
type Provider interface {
	// Find looks for peers until ctx ends. Then it returns, and must have no goroutine left.
	//
	// After each attempt, Find calls report with the addresses of all peers (host:port,
	// without duplicates), or with an error. If an attempt finds addresses but also has an
	// error, Find calls report twice, first with the addresses. It need not report the same
	// result again. After an error it tries again, with increasing and random pauses.
	//
	// report returns quickly. It must not be called concurrently, nor after Find has returned.
	//
	// self is the address at which others reach this node, for providers that announce it.
	Find(ctx context.Context, self string, report func(addrs []string, err error))

	// String describes the source for people, such as "dns muster.default.svc:2380".
	String() string
}
