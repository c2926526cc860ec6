package cmdline

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// levelFatal is the level of the error with which a member ends.
const levelFatal = slog.LevelError + 4

// NewEtcdLogger is like [NewLogger], but has etcd's levels, and writes the formats "json" and "console" as etcd does.
func NewEtcdLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	l, err := zapcore.ParseLevel(strings.ToLower(level))
	if err != nil {
		return nil, fmt.Errorf("--log-level %q: want debug, info, warn, error, panic or fatal", level)
	}
	newEncoder := zapcore.NewJSONEncoder
	switch format {
	case "json":
	case "console":
		newEncoder = zapcore.NewConsoleEncoder
	case "text":
		return NewLogger(w, min(l, zapcore.ErrorLevel).String(), format)
	default:
		return nil, fmt.Errorf("--log-format %q: want json, console or text", format)
	}
	config := zap.NewProductionEncoderConfig() // with the changes of etcd's package logutil
	config.EncodeTime = zapcore.TimeEncoderOfLayout("2006-01-02T15:04:05.000000Z0700")
	config.EncodeDuration = zapcore.StringDurationEncoder
	out := zapcore.Lock(zapcore.AddSync(tokenHider{w}))
	return slog.New(zapHandler{zapcore.NewCore(newEncoder(config), out, l)}), nil
}

// zapHandler passes records to zap, which is etcd's logger.
type zapHandler struct{ core zapcore.Core }

func zapLevel(l slog.Level) zapcore.Level {
	if l >= levelFatal {
		return zapcore.FatalLevel
	}
	return zapcore.Level(l / 4) // both have info at 0, and slog's levels are 4 apart
}

func zapFields(attrs ...slog.Attr) (fields []zap.Field) {
	for _, a := range attrs {
		value := a.Value.Resolve().Any()
		if err, ok := value.(error); ok {
			value = err.Error() // zap would add the stack traces of Pebble's errors
		}
		if a.Key == "err" {
			a.Key = "error"
		}
		fields = append(fields, zap.Any(a.Key, value))
	}
	return fields
}

// Enabled implements slog.Handler.
func (h zapHandler) Enabled(_ context.Context, l slog.Level) bool { return h.core.Enabled(zapLevel(l)) }

// Handle implements slog.Handler.
func (h zapHandler) Handle(_ context.Context, r slog.Record) error {
	var fields []zap.Field
	for a := range r.Attrs {
		fields = append(fields, zapFields(a)...)
	}
	frame, _ := runtime.CallersFrames([]uintptr{r.PC}).Next()
	caller := zapcore.NewEntryCaller(r.PC, frame.File, frame.Line, r.PC != 0)
	return h.core.Write(zapcore.Entry{Level: zapLevel(r.Level), Time: r.Time, Caller: caller, Message: r.Message}, fields)
}

// WithAttrs implements slog.Handler.
func (h zapHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return zapHandler{h.core.With(zapFields(attrs...))}
}

// WithGroup implements slog.Handler.
func (h zapHandler) WithGroup(name string) slog.Handler {
	return zapHandler{h.core.With([]zap.Field{zap.Namespace(name)})}
}
