// Package warnings has the logger that muster uses if the program sets none.
package warnings

import (
	"context"
	"log/slog"
	"slices"
)

// Logger passes warnings and errors to [slog.Default], and drops the records of lower levels. It looks up the default
// logger for each record, so a program may call [slog.SetDefault] after it has started a node.
var Logger = slog.New(handler(func() slog.Handler { return slog.Default().Handler() }))

// handler returns the handler that receives the next record.
type handler func() slog.Handler

func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && h().Enabled(ctx, level)
}

func (h handler) Handle(ctx context.Context, r slog.Record) error { return h().Handle(ctx, r) }

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler(func() slog.Handler { return h().WithAttrs(slices.Clone(attrs)) }) // WithAttrs may modify its argument
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler(func() slog.Handler { return h().WithGroup(name) })
}
