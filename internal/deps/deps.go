// Package deps adds fields to a public configuration that only this module can use. muster.Config and server.Config
// hold their internal dependencies this way, each declared in a file dependencies.go:
//
//	deps.Of(&cfg).Clock = wrongClock
//	node, err := muster.Start(ctx, cfg, machine)
//
// Exported fields would make the types of these dependencies part of the public API.
package deps

// Holder holds the dependencies of a configuration, which embeds it under an unexported alias. A copy of the
// configuration has its own copy of T.
type Holder[T any] struct{ value T }

func (h *Holder[T]) pointer() *T { return &h.value }

// Of returns the dependencies in a configuration, for reading or changing them.
func Of[T any](config interface{ pointer() *T }) *T { return config.pointer() }
