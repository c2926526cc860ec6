package fsys

import "context"

type contextKey struct{}

// NewContext returns a context that carries fs. Tests start a node with such a context to
// make its disk fail or stall.
func NewContext(ctx context.Context, fs FS) context.Context {
	return context.WithValue(ctx, contextKey{}, fs)
}

// FromContext returns the file system that ctx carries, or [OS].
func FromContext(ctx context.Context) FS {
	if fs, ok := ctx.Value(contextKey{}).(FS); ok {
		return fs
	}
	return OS
}
