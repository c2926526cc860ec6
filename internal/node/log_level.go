package node

import (
	"log/slog"
	"slices"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
)

// logLevel returns the level at which an event is logged.
func logLevel(e event.Event) slog.Level {
	switch e := e.(type) {
	case event.TwoClusters, event.ReformedTwice, event.DamageFound:
		return slog.LevelError
	case event.Forming:
		if slices.ContainsFunc(e.Reasons, diagnose.IsConflict) {
			return slog.LevelError
		}
	}
	return slog.LevelInfo
}
